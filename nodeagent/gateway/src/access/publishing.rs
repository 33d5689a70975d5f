//! Decides whether a node offers a route to a client at all. It does not to a client outside the cluster if the route
//! is not published there, nor to a client from the internet if the host's name is private.

use std::net::IpAddr;

use minipod_proto::publishing::is_public_address;
use minipod_routing::{publishing::NodePublishing, route::Route};

/// Whether a client at `peer`, which has connected to `local`, gets this route of a host.
pub fn is_offered(node: &NodePublishing, route: &Route, host: &str, local: IpAddr, peer: IpAddr) -> bool {
    let is_inside =
        |address: IpAddr| address.is_loopback() || node.pods.as_ref().is_some_and(|it| it.0.contains(&address));

    if peer == local || is_inside(peer) {
        return true;
    }
    if node.is_closed {
        return false;
    }

    // The route of an internal class has named its addresses.
    if route.guards.addresses.is_some() {
        return true;
    }

    // A client that reaches a pod address has come through a Service, which is published by its own rules.
    let is_published = is_inside(local) || node.publishes(&route.source);
    is_published && !(is_from_internet(local, peer) && node.keeps_private(&route.source, host))
}

/// The machines of a home network often have public IPv6 addresses, all with one prefix.
fn is_from_internet(local: IpAddr, peer: IpAddr) -> bool {
    let is_neighbour = match (local, peer) {
        (IpAddr::V6(local), IpAddr::V6(peer)) => local.segments()[..4] == peer.segments()[..4],
        _ => false,
    };
    is_public_address(peer) && !is_neighbour
}

#[cfg(test)]
mod tests {
    use minipod_routing::{publishing::private_domains, table::Range};

    use super::*;

    #[test]
    fn an_outside_client_gets_only_what_is_published_for_it() {
        let open = NodePublishing {
            selected: ["asks".to_owned()].into(),
            for_internet: ["asks".to_owned()].into(),
            excluded: ["elsewhere".to_owned()].into(),
            private_domains: private_domains("Office.example"),
            pods: Range::try_from("10.42.0.0/16".to_owned()).ok(),
            ..NodePublishing::default()
        };
        let restored = NodePublishing { is_closed: true, ..open.clone() };
        let closed = NodePublishing { is_only_on_request: true, ..open.clone() };

        for (node, case, want) in [
            (&open, "plain shop.example 203.0.113.5 198.51.100.7", true),
            (&open, "elsewhere shop.example 192.168.1.5 192.168.1.9", false),
            (&open, "plain photos.home.arpa 203.0.113.5 198.51.100.7", false),
            (&open, "plain nas.lan 192.168.1.5 198.51.100.7", false),
            (&open, "plain nas 192.168.1.5 198.51.100.7", false),
            (&open, "plain wiki.office.example 192.168.1.5 198.51.100.7", false),
            (&open, "plain nas.lan 10.42.1.2 192.88.99.99", false),
            (&open, "plain nas.lan 192.168.1.5 192.168.1.9", true),
            (&open, "plain nas.lan 2001:db8:0:1::5 2001:db8:0:1::9", true),
            (&open, "plain nas.lan 2001:db8:0:1::5 2001:db8:0:2::9", false),
            (&open, "asks nas.lan 203.0.113.5 198.51.100.7", true),
            (&closed, "plain shop.example 203.0.113.5 198.51.100.7", false),
            (&closed, "asks shop.example 203.0.113.5 198.51.100.7", true),
            (&closed, "plain shop.example 10.42.1.2 198.51.100.7", true),
            (&closed, "plain nas.lan 203.0.113.5 10.42.1.7", true),
            (&closed, "plain nas.lan 203.0.113.5 203.0.113.5", true),
            (&restored, "asks shop.example 192.168.1.5 192.168.1.9", false),
            (&restored, "plain shop.example 192.168.1.5 10.42.1.7", true),
        ] {
            let words = Vec::from_iter(case.split(' '));
            let [local, peer] = [words[2], words[3]].map(|address| address.parse().expect("an address"));
            let route = Route { source: words[0].to_owned(), ..Route::default() };
            assert_eq!(is_offered(node, &route, words[1], local, peer), want, "{case}");
        }
    }
}
