//! Finds the IP addresses at which other nodes can reach this node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use minipod_component_base::ip;
use minipod_identity::connect::is_own_name;
use minipod_proto::encryption::MAX_ADDRESSES;

use crate::net::{Cidr, source_without_vpn};

/// An address that is reserved for documentation (RFC 5737), so only a default route matches it.
const BEYOND_DEFAULT_ROUTE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The ranges that VPNs use besides the private ones: those for carrier-grade NAT and for benchmarks.
const EXTRA_VPN_RANGES: [Cidr; 2] =
    [Cidr { base: Ipv4Addr::new(100, 64, 0, 0), prefix: 10 }, Cidr { base: Ipv4Addr::new(198, 18, 0, 0), prefix: 15 }];

/// The node's address, for a node that connects to the API server at the URL `server`.
///
/// # Errors
/// When the server's name cannot be resolved, or there is no route.
pub fn address_towards(server: &str) -> io::Result<IpAddr> {
    addresses_towards(server, false).map(|(node_ip, _)| node_ip)
}

/// Like [`address_towards`]. Also returns the source addresses of the routes to all addresses of the server.
///
/// With `ignores_vpn`, the node's address is not that of a full-tunnel VPN. Only a node that encrypts its traffic with
/// WireGuard can afford this: unencrypted packets from other nodes may have no route to it but the VPN.
pub(super) fn addresses_towards(server: &str, ignores_vpn: bool) -> io::Result<(IpAddr, Vec<IpAddr>)> {
    let targets = resolve(host_and_port(server))?;
    let sources: Vec<IpAddr> = targets.iter().copied().filter_map(ip::address_towards).collect();
    let mut node_ip = choose(&sources, &ip::default_addresses()).ok_or(io::ErrorKind::NetworkUnreachable)?;

    if ignores_vpn && is_private(node_ip) {
        let mut candidates = targets.into_iter().chain([BEYOND_DEFAULT_ROUTE.into()]);
        if let Some(IpAddr::V4(target)) = candidates.find(|target| ip::address_towards(*target) == Some(node_ip)) {
            node_ip = source_without_vpn(target).map_or(node_ip, IpAddr::V4);
        }
    }
    Ok((node_ip, sources))
}

/// The addresses at which the agent connects to `HOST:PORT`. This machine's own API server needs no DNS.
fn resolve(server: &str) -> io::Result<Vec<IpAddr>> {
    if server.rsplit_once(':').is_some_and(|(host, _)| is_own_name(host)) {
        return Ok(vec![Ipv4Addr::LOCALHOST.into()]);
    }
    Ok(server.to_socket_addrs()?.map(|target| target.ip()).collect())
}

/// A tunnel with a public address exists to make the machine reachable there, so the node keeps such an address.
fn is_private(address: IpAddr) -> bool {
    let IpAddr::V4(ip) = address else { return false };
    ip.is_private() || EXTRA_VPN_RANGES.iter().any(|range| range.contains(ip))
}

/// Chooses among the source addresses of the routes to the server, and then those of the default routes. IPv4 comes
/// first, because an unencrypted pod network needs it. Loopback remains only for a lone machine with its own API
/// server.
fn choose(towards_server: &[IpAddr], defaults: &[IpAddr]) -> Option<IpAddr> {
    let usable = towards_server.iter().chain(defaults).filter(|address| !address.is_loopback());
    let best = usable.min_by_key(|address| address.is_ipv6()).copied();
    (!towards_server.is_empty()).then(|| best.unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// The machine's own addresses at which other nodes may reach it, the most likely first. `node_ip` may belong to a
/// router. The API server assumes that a node is behind NAT if it connects from any other address.
///
/// This function does no DNS lookup, which would block the agent's other tasks. `sources` are known from an earlier
/// lookup.
#[must_use]
pub fn own_addresses(node_ip: IpAddr, server: Option<&str>, sources: Vec<IpAddr>) -> Vec<IpAddr> {
    let target = server.and_then(|server| host_and_port(server).parse::<SocketAddr>().ok());
    let towards_server = target.and_then(|target| ip::address_towards(target.ip())).into_iter().chain(sources);
    let mut own = Vec::new();
    for address in [node_ip.to_canonical()].into_iter().chain(towards_server).chain(ip::default_addresses()) {
        if own.len() < MAX_ADDRESSES && !own.contains(&address) && is_usable_by_peers(address) {
            own.push(address);
        }
    }
    own
}

/// Whether this machine has the address, and other nodes can use it.
#[must_use]
pub fn is_usable_by_peers(address: IpAddr) -> bool {
    ip::is_routable(address) && ip::is_own(address)
}

/// Whether the node should look for another address. `defaults` gives the source addresses of the default routes.
/// During boot, a machine may get its IPv6 address before its IPv4 address.
pub(super) fn is_outdated(node_ip: IpAddr, is_usable: bool, defaults: impl FnOnce() -> Vec<IpAddr>) -> bool {
    !is_usable || (node_ip.is_ipv6() && defaults().iter().any(IpAddr::is_ipv4))
}

fn host_and_port(server: &str) -> &str {
    server.split_once("://").map_or(server, |(_, rest)| rest).trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_prefers_ipv4_and_avoids_loopback() {
        let list = |text: &str| Vec::from_iter(text.split_whitespace().map(|word| word.parse().expect("an address")));
        for (towards_server, defaults, want) in [
            ("10.0.0.5", "192.0.2.5 2001:db8::5", "10.0.0.5"),
            ("2001:db8::6 10.0.0.5", "", "10.0.0.5"),
            ("2001:db8::6", "192.0.2.5 2001:db8::5", "192.0.2.5"),
            ("2001:db8::6", "2001:db8::5", "2001:db8::6"),
            ("127.0.0.1", "192.0.2.5 2001:db8::5", "192.0.2.5"),
            ("127.0.0.1", "2001:db8::5", "2001:db8::5"),
            ("::1", "", "127.0.0.1"),
            ("", "192.0.2.5", ""),
        ] {
            let chosen = choose(&list(towards_server), &list(defaults));
            assert_eq!(chosen, want.parse().ok(), "{towards_server} and {defaults}");
        }
    }

    /// Runs in a network namespace private to its thread. Needs root.
    #[test]
    fn only_an_encrypted_node_ignores_the_address_of_a_full_tunnel() {
        const MACHINE: &str = "ip link set lo up; ip link add eth0 up type veth peer name vpn; ip link set vpn up
            ip address add 192.168.1.5/24 dev eth0; ip route add default via 192.168.1.1
            ip address add 10.8.0.2/24 dev vpn; ip route add default dev vpn table 51820
            ip rule add not fwmark 51820 table 51820; ip rule add table main suppress_prefixlength 0";

        let node = std::thread::spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("a network namespace");
            assert!(std::process::Command::new("sh").args(["-ec", MACHINE]).status().expect("a shell").success());

            for (server, ignores_vpn, want) in [
                ("198.18.0.1:6443", true, "192.168.1.5"),
                ("127.0.0.1:6443", true, "192.168.1.5"),
                ("10.8.0.1:6443", true, "10.8.0.2"),
                ("198.18.0.1:6443", false, "10.8.0.2"),
            ] {
                let (node_ip, _) = addresses_towards(server, ignores_vpn).expect("an address");
                assert_eq!(node_ip.to_string(), want, "{server} {ignores_vpn}");
            }

            for (of_vpn, want) in [("100.100.0.2", "192.168.1.5"), ("203.0.113.2", "203.0.113.2")] {
                let change = format!(
                    "ip address add {of_vpn} dev vpn; ip route replace default dev vpn src {of_vpn} table 51820"
                );
                assert!(std::process::Command::new("sh").args(["-ec", &change]).status().expect("a shell").success());

                let (node_ip, _) = addresses_towards("198.18.0.1:6443", true).expect("an address");
                assert_eq!(node_ip.to_string(), want);
            }
        });
        node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    #[test]
    fn an_ipv4_address_that_appears_late_replaces_an_ipv6_address() {
        let [ipv4, ipv6] = ["192.0.2.5", "2001:db8::5"].map(|text| text.parse::<IpAddr>().expect("an address"));
        for (node_ip, is_usable, defaults, want) in [
            (ipv6, true, vec![ipv4, ipv6], true),
            (ipv6, true, vec![ipv6], false),
            (ipv4, true, vec![ipv4, ipv6], false),
            (ipv4, false, vec![], true),
        ] {
            assert_eq!(is_outdated(node_ip, is_usable, || defaults.clone()), want, "{node_ip} and {defaults:?}");
        }
    }

    #[test]
    fn a_node_on_the_api_server_host_advertises_only_reachable_addresses() {
        let server = "http://127.0.0.1:7650";
        let defaults = ip::default_addresses();
        let first = defaults.first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
        assert_eq!(address_towards(server).expect("an address"), first);
        // The last one is in TEST-NET-1, which no machine has.
        for specified in ["127.0.0.1", "0.0.0.0", "192.0.2.1"] {
            let own = own_addresses(specified.parse().expect("an address"), Some(server), Vec::new());
            assert_eq!(own, defaults, "{specified}");
        }
    }
}
