//! Reads where the machine is: its addresses, and the router of its local network.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressAttribute;

use crate::links;
use crate::netlink::Netlink;

/// The hardware address of a neighbour that has not responded.
const UNKNOWN_MAC: &str = "00:00:00:00:00:00";

/// The machine's addresses, without loopback and link-local IPv6 addresses, virtual IPs, and those of the pod network on
/// `bridge`.
///
/// # Errors
/// An error from netlink.
pub fn machine_addresses(bridge: &str) -> io::Result<BTreeSet<IpAddr>> {
    // The file is missing if the kernel lacks IPv6.
    let ipv6 = std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    let ipv6 = ipv6.lines().filter_map(|line| global_ipv6_address(line, bridge));
    Ok(ipv4_addresses(bridge)?.into_iter().map(IpAddr::V4).chain(ipv6.map(IpAddr::V6)).collect())
}

/// Parses a line of /proc/net/if_inet6, in which the scope 00 is global.
fn global_ipv6_address(line: &str, bridge: &str) -> Option<Ipv6Addr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [address, _, _, "00", _, link] = fields[..] else { return None };
    if link == bridge { None } else { u128::from_str_radix(address, 16).ok().map(Ipv6Addr::from) }
}

fn ipv4_addresses(bridge: &str) -> io::Result<BTreeSet<Ipv4Addr>> {
    let mut own = BTreeSet::new();
    let mut of_pods = BTreeSet::new();
    for response in Netlink::open()?.dump(links::all_addresses())? {
        let Some((ip, _)) = links::own_address(&response) else { continue };
        if link_name(&response).is_some_and(|name| name == bridge || name.starts_with("mpw")) {
            of_pods.insert(ip);
        } else if !ip.is_loopback() {
            own.insert(ip);
        }
    }

    Ok(&own - &of_pods)
}

fn link_name(response: &RouteNetlinkMessage) -> Option<&str> {
    let RouteNetlinkMessage::NewAddress(address) = response else { return None };
    address.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Label(name) => Some(name.as_str()),
        _ => None,
    })
}

/// The hardware address of the machine's default IPv4 router. Unlike the router's IP address, it differs between two
/// homes. `None` if the machine has no such router, or has not contacted it recently.
#[must_use]
pub fn router_hardware_address() -> Option<String> {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).ok();
    find_router(&read("route")?, &read("arp")?).map(str::to_owned)
}

/// `routes` has only the main table, so a VPN with a table of its own plays no part. One with a route in the main table
/// has no hardware address.
fn find_router<'a>(routes: &str, neighbours: &'a str) -> Option<&'a str> {
    let mut defaults: Vec<DefaultRoute> = routes.lines().filter_map(DefaultRoute::parse).collect();
    defaults.sort_by_key(|route| route.metric);
    defaults.iter().find_map(|route| neighbours.lines().find_map(|line| route.hardware_address_in(line)))
}

struct DefaultRoute<'a> {
    link: &'a str,
    router: Ipv4Addr,
    metric: u32,
}

impl<'a> DefaultRoute<'a> {
    /// Parses a line of /proc/net/route, which prints addresses as hexadecimal numbers in the machine's byte order.
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [link, _, router, _, _, _, metric, "00000000", ..] = fields[..] else { return None };
        let router = u32::from_str_radix(router, 16).ok()?.to_ne_bytes().into();
        Some(Self { link, router, metric: metric.parse().ok()? })
    }

    /// The router's hardware address, if this line of /proc/net/arp has it.
    fn hardware_address_in<'line>(&self, line: &'line str) -> Option<&'line str> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [ip, _, _, mac, _, link] = fields[..] else { return None };
        (link == self.link && ip.parse() == Ok(self.router) && mac != UNKNOWN_MAC).then_some(mac)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn shell(script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).status().expect("a shell").success(), "{script}");
    }

    /// Needs root. The network namespace is destroyed with the test's thread.
    #[test]
    fn the_router_and_the_addresses_are_those_of_the_machine() {
        let thread = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
            shell(
                "ip link set lo up; ip link add eth0 up type veth peer name mp0; ip link set mp0 up
                 ip address add 192.168.1.5/24 dev eth0; ip address add 203.0.113.5/32 dev eth0
                 ip address add 192.168.1.240/32 dev eth0 valid_lft 5 preferred_lft 5
                 ip address add 10.42.0.1/24 dev mp0; ip address add fd00::1/64 dev mp0
                 ip address add 2001:db8::5/64 dev eth0; ip address add fe80::5/64 dev eth0",
            );
            let addresses = machine_addresses("mp0").expect("addresses");
            let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
            assert_eq!(addresses, ["192.168.1.5", "203.0.113.5", "2001:db8::5"]);

            shell("ip route add default via 192.168.1.1 metric 100; ip route add default via 192.168.1.2 metric 200");
            assert_eq!(router_hardware_address(), None);

            shell(
                "ip neighbour add 192.168.1.2 lladdr 02:00:00:00:00:02 dev eth0
                 ip neighbour add 192.168.1.1 lladdr 02:00:00:00:00:01 dev eth0
                 ip route add 0.0.0.0/1 via 192.168.1.2; ip route add default dev mp0 metric 50",
            );
            assert_eq!(router_hardware_address().as_deref(), Some("02:00:00:00:00:01"));
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
}
