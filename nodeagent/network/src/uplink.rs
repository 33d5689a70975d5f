//! Finds the address that the machine would use without a full-tunnel VPN. The VPN's address comes and goes with the
//! VPN, and providers give the same one to many machines, so it must not become the address of the node.

use std::cmp::Reverse;
use std::net::Ipv4Addr;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteFlags};

use crate::Cidr;
use crate::links::{self, Hop};
use crate::netlink::Netlink;
use crate::route_table::MAIN_TABLE;

/// A route of any program.
struct Route {
    table: u32,
    destination: Cidr,
    metric: u32,
    link: Option<u32>,
}

impl Route {
    fn parse(answer: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRoute(message) = answer else { return None };
        let destination = Cidr { base: Ipv4Addr::UNSPECIFIED, prefix: message.header.destination_prefix_length };
        let mut route = Self { table: message.header.table.into(), destination, metric: 0, link: None };

        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(ip)) => route.destination.base = *ip,
                RouteAttribute::Table(table) => route.table = *table,
                RouteAttribute::Priority(metric) => route.metric = *metric,
                RouteAttribute::Oif(link) => route.link = Some(*link),
                _ => {}
            }
        }
        Some(route)
    }

    /// wg-quick and Tailscale override the default route from another table, and OpenVPN with two halves.
    fn is_full_tunnel(&self) -> bool {
        self.destination.prefix == 1 || (self.destination.prefix == 0 && self.table != MAIN_TABLE)
    }
}

/// The source address of the machine's own route to `target`, if a full-tunnel VPN overrides that route. `None` also
/// for a VPN with a specific route to `target`: such a VPN is the network of the cluster.
#[must_use]
pub fn source_without_vpn(target: Ipv4Addr) -> Option<Ipv4Addr> {
    let mut netlink = Netlink::open().ok()?;

    let mut lookup = links::route_to(Some(Cidr::around(target, 32)));
    lookup.header.flags = RouteFlags::FibMatch | RouteFlags::LookupTable;
    let used = Route::parse(&netlink.get(RouteNetlinkMessage::GetRoute(lookup.clone())).ok()?)?;
    if !used.is_full_tunnel() {
        return None;
    }

    let routes = netlink.dump(links::all_routes()).ok()?;
    let overridden = routes
        .iter()
        .filter_map(Route::parse)
        .filter(|route| route.table == MAIN_TABLE && !route.is_full_tunnel() && route.destination.contains(target))
        .max_by_key(|route| (route.destination.prefix, Reverse(route.metric)))?;

    lookup.header.flags = RouteFlags::empty();
    lookup.attributes.push(RouteAttribute::Oif(overridden.link?));
    Hop::of(&netlink.get(RouteNetlinkMessage::GetRoute(lookup)).ok()?)?.source
}
