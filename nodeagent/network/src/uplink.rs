//! Finds the address that the machine would use without a full-tunnel VPN. The VPN's address comes and goes with the
//! VPN, and providers give the same one to many machines, so it must not become the address of the node.

use std::cmp::Reverse;
use std::net::Ipv4Addr;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteFlags};

use crate::links::{self, Hop};
use crate::netlink::Netlink;
use crate::route_table::MAIN_TABLE;
use crate::{Cidr, requests};

/// A route, whoever added it.
struct Route {
    table: u32,
    destination: Cidr,
    metric: u32,
    link: Option<u32>,
    has_gateway: bool,
}

impl Route {
    fn parse(response: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRoute(message) = response else { return None };
        let destination = Cidr { base: Ipv4Addr::UNSPECIFIED, prefix: message.header.destination_prefix_length };
        let mut route =
            Self { table: message.header.table.into(), destination, metric: 0, link: None, has_gateway: false };

        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(ip)) => route.destination.base = *ip,
                RouteAttribute::Table(table) => route.table = *table,
                RouteAttribute::Priority(metric) => route.metric = *metric,
                RouteAttribute::Oif(link) => route.link = Some(*link),
                RouteAttribute::Gateway(_) => route.has_gateway = true,
                _ => {}
            }
        }
        Some(route)
    }

    fn leads_into(&self, links: &[u32]) -> bool {
        self.link.is_some_and(|link| links.contains(&link))
    }

    /// wg-quick and Tailscale override the default route from another table, and OpenVPN with two /1 routes. Others put
    /// a default route into the main table, where only its link distinguishes it from the machine's own.
    fn is_full_tunnel(&self, vpn_links: &[u32]) -> bool {
        match self.destination.prefix {
            0 => self.table != MAIN_TABLE || self.leads_into(vpn_links),
            1 => true,
            _ => false,
        }
    }
}

/// The route whose link the machine would use for `target` without a full tunnel.
fn uplink_route(mut routes: Vec<Route>, vpn_links: &[u32], target: Ipv4Addr) -> Option<Route> {
    routes.retain(|route| route.table == MAIN_TABLE && !route.is_full_tunnel(vpn_links));
    routes.sort_by_key(|route| (Reverse(route.destination.prefix), route.metric));

    if let Some(overridden) = routes.iter().position(|route| route.destination.contains(target)) {
        return Some(routes.swap_remove(overridden));
    }

    // A VPN that deletes the default route leaves a route to its server through the previous router.
    routes.into_iter().find(|route| route.destination.prefix == 32 && route.has_gateway && !route.leads_into(vpn_links))
}

/// The source address of the machine's own route to `target`, if a full-tunnel VPN overrides that route. `None` also
/// for a VPN with a specific route to `target`: such a VPN is the network of the cluster.
#[must_use]
pub fn source_without_vpn(target: Ipv4Addr) -> Option<Ipv4Addr> {
    let mut netlink = Netlink::open().ok()?;

    let mut lookup = links::route_to(Some(Cidr::around(target, 32)));
    lookup.header.flags = RouteFlags::FibMatch | RouteFlags::LookupTable;
    let used = Route::parse(&netlink.get(RouteNetlinkMessage::GetRoute(lookup)).ok()?)?;
    // This saves listing the links in most calls.
    if used.destination.prefix > 1 {
        return None;
    }

    let all_links = requests::all_links(&mut netlink).ok()?;
    let vpn_links: Vec<u32> = all_links.iter().filter(|link| link.is_vpn).map(|link| link.index).collect();
    if !used.is_full_tunnel(&vpn_links) {
        return None;
    }

    let routes = netlink.dump(links::all_routes()).ok()?.iter().filter_map(Route::parse).collect();
    let uplink = uplink_route(routes, &vpn_links, target)?;

    let reached = if uplink.destination.contains(target) { target } else { uplink.destination.base };
    let mut lookup = links::route_to(Some(Cidr::around(reached, 32)));
    lookup.attributes.push(RouteAttribute::Oif(uplink.link?));
    Hop::of(&netlink.get(RouteNetlinkMessage::GetRoute(lookup)).ok()?)?.source
}
