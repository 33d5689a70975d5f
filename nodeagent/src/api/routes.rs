//! The node agent's pod network routes to the other nodes. An API server sends either all routes or a delta from the
//! agent's version. The routes are kept across sessions (connections to an API server), so that they need not be resent
//! after a reconnect.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_proto::v1::Routes;
use minipod_proto::v1::routes::Route;

use crate::net::OtherNode;
use crate::net::encryption::Peer;

/// The routes that the agent knows.
#[derive(Debug, Default)]
pub struct KnownRoutes(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    version: String,
    by_node: BTreeMap<String, Route>,
}

impl KnownRoutes {
    /// The version of the routes; empty if no API server has sent a version.
    #[must_use]
    pub fn version(&self) -> String {
        lock(&self.0).version.clone()
    }

    /// Applies a message, and returns all routes. Returns `None` if the message is a delta from a version other than
    /// the agent's. Such deltas come only from an API server of another cluster, whose first message the agent has
    /// ignored.
    pub fn apply(&self, message: Routes) -> Option<Vec<Route>> {
        let mut table = lock(&self.0);
        if message.since.is_empty() {
            table.by_node.clear();
        } else if message.since != table.version {
            return None;
        }

        for node in &message.removed {
            table.by_node.remove(node);
        }

        table.by_node.extend(message.routes.into_iter().map(|route| (route.node.clone(), route)));
        table.version = message.version;
        Some(table.by_node.values().cloned().collect())
    }

    /// The pod network gateway address of the node that shares a machine with the API server at `server`.
    #[must_use]
    pub fn gateway_at(&self, server: IpAddr) -> Option<Ipv4Addr> {
        let table = lock(&self.0);
        let named = table.by_node.values().filter_map(other_node).find(|node| node.address == Some(server));
        // Other nodes behind the same NAT router also have an endpoint at this address, but they are not relays (nodes
        // that forward traffic for others).
        let mut relays = table.by_node.values().filter_map(peer).filter(|peer| peer.is_relay);
        let is_there = |peer: &Peer| peer.endpoints.iter().map(SocketAddr::ip).any(|address| address == server);
        Some(named.map(|node| node.pod_cidr).or_else(|| Some(relays.find(is_there)?.pod_cidr))?.gateway())
    }
}

/// The node that a route leads to; `None` if its CIDR is invalid.
#[must_use]
pub fn other_node(route: &Route) -> Option<OtherNode> {
    let pod_cidr = route.pod_cidr.parse().ok()?;
    Some(OtherNode { name: route.node.clone(), pod_cidr, address: route.via.parse().ok() })
}

/// The WireGuard peer that a route leads to; `None` if it has no valid key.
#[must_use]
pub fn peer(route: &Route) -> Option<Peer> {
    let peer = route.peer.as_ref()?;
    let OtherNode { name, pod_cidr, address } = other_node(route)?;
    let key = peer.public_key.parse().ok()?;
    let is_relay = peer.is_relay;
    let is_behind_nat = peer.is_behind_nat;
    let endpoints = peer.endpoints.iter().filter_map(|endpoint| endpoint.parse().ok()).collect();
    let ipv6_addresses = peer.ipv6_addresses.iter().filter_map(|address| address.parse().ok()).collect();
    Some(Peer {
        name,
        pod_cidr,
        address,
        key,
        endpoints,
        ipv6_addresses,
        is_relay,
        is_behind_nat,
        virtual_ips: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::WireGuardPeer;

    use super::*;

    #[test]
    fn the_node_of_a_server_is_found_by_its_address_or_relay_endpoint() {
        let route = |number: u8, via: &str, is_relay: bool| {
            let public_key = minipod_proto::base64::encode(&[number; 32]);
            let endpoints = vec!["192.0.2.1:7657".into()];
            let peer =
                Some(WireGuardPeer { public_key, endpoints, is_relay, is_behind_nat: true, ..Default::default() });
            Route { node: format!("n{number}"), pod_cidr: format!("10.42.{number}.0/24"), via: via.into(), peer }
        };

        let known = KnownRoutes::default();
        let routes = vec![route(1, "10.0.0.1", false), route(2, "10.0.0.2", true), route(3, "2001:db8::3", false)];
        known.apply(Routes { routes, ..Routes::default() });
        for (server, want) in [("2001:db8::3", "10.42.3.1"), ("192.0.2.1", "10.42.2.1"), ("192.0.2.9", "")] {
            assert_eq!(known.gateway_at(server.parse().expect("an address")), want.parse().ok(), "{server}");
        }
    }

    #[test]
    fn route_deltas_apply_only_to_their_base_version() {
        let known = KnownRoutes::default();
        // `a1` is a route to the node `a` with the address `1`.
        for (since, version, routes, removed, want, want_version) in [
            ("", "1", "a1 b2", "", Some("a1 b2"), "1"),
            ("1", "2", "b3 c4", "a", Some("b3 c4"), "2"),
            ("2", "2", "", "", Some("b3 c4"), "2"),
            ("1", "3", "d5", "b", None, "2"),
        ] {
            let route = |word: &str| Route { node: word[..1].into(), via: word[1..].into(), ..Route::default() };
            let routes_of = |words: &str| words.split_whitespace().map(route).collect::<Vec<_>>();
            let removed = removed.split_whitespace().map(str::to_owned).collect();
            let version = version.into();
            let since = since.into();
            let message = Routes { routes: routes_of(routes), version, since, removed, ..Routes::default() };
            assert_eq!((known.apply(message), known.version().as_str()), (want.map(routes_of), want_version));
        }
    }
}
