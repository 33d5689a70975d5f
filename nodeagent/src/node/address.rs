//! Finds this node's IP addresses, those at which other nodes reach it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};

use minipod_component_base::ip;
use minipod_proto::encryption::MAX_ADDRESSES;

/// The node's address, for a node that calls the API server at the URL `server`.
///
/// # Errors
/// When the server's name cannot be resolved, or there is no route.
pub fn address_towards(server: &str) -> io::Result<IpAddr> {
    choose(&sources_towards(server)?, &ip::default_addresses()).ok_or_else(|| io::ErrorKind::NetworkUnreachable.into())
}

/// Chooses among the source addresses of the routes to the server, and then those of the default routes. IPv4 comes
/// first, because a plain pod network needs it. Loopback remains only for a lone machine with its own API server.
fn choose(towards_server: &[IpAddr], defaults: &[IpAddr]) -> Option<IpAddr> {
    let usable = towards_server.iter().chain(defaults).filter(|address| !address.is_loopback());
    let best = usable.min_by_key(|address| address.is_ipv6()).copied();
    (!towards_server.is_empty()).then(|| best.unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// The machine's own addresses at which other nodes may reach it, the most likely first. `node_ip` may belong to a
/// router. The API server takes a node that calls from any other address for one behind NAT.
#[must_use]
pub fn own_addresses(node_ip: IpAddr, server: Option<&str>) -> Vec<IpAddr> {
    let towards_server = server.and_then(|server| sources_towards(server).ok()).unwrap_or_default();
    let mut own = Vec::new();
    for address in [node_ip.to_canonical()].into_iter().chain(towards_server).chain(ip::default_addresses()) {
        if own.len() < MAX_ADDRESSES && !own.contains(&address) && is_for_others(address) {
            own.push(address);
        }
    }
    own
}

/// Whether this machine has the address, and other nodes can use it.
#[must_use]
pub fn is_for_others(address: IpAddr) -> bool {
    !address.is_loopback() && !address.is_unspecified() && !address.is_multicast() && ip::is_own(address)
}

/// The source addresses of the routes to the addresses of a server.
fn sources_towards(server: &str) -> io::Result<Vec<IpAddr>> {
    let target = server.split_once("://").map_or(server, |(_, rest)| rest).trim_end_matches('/');
    Ok(target.to_socket_addrs()?.filter_map(|address| ip::address_towards(address.ip())).collect())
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

    #[test]
    fn a_node_beside_its_server_names_only_addresses_for_others() {
        let (server, defaults) = ("http://127.0.0.1:7650", ip::default_addresses());
        let first = defaults.first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
        assert_eq!(address_towards(server).expect("an address"), first);
        // The last one is an address of TEST-NET-1, which no machine has.
        for stated in ["127.0.0.1", "0.0.0.0", "192.0.2.1"] {
            assert_eq!(own_addresses(stated.parse().expect("an address"), Some(server)), defaults, "{stated}");
        }
    }
}
