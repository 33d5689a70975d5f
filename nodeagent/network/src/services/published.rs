//! Decides which of a Service's LoadBalancer ports and node ports this node opens, and at which address. The rules are
//! in [`minipod_proto::publishing`].

use std::net::Ipv4Addr;

use minipod_proto::publishing::{Labels, PUBLIC_LABEL, Publication};
use minipod_proto::v1::ServiceRoute;

/// The ports of a Service that this node publishes. The default is none.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PublishedPorts {
    /// `None`: every address of the node but 127.0.0.1.
    pub address: Option<Ipv4Addr>,
    /// Whether the Service's own ports are published.
    pub is_balancer: bool,
    /// The node port for each of the Service's ports; 0 or missing: none.
    pub node_ports: Vec<u32>,
    /// 0: none.
    pub health_port: u32,
}

impl PublishedPorts {
    /// The ports that a node with these labels publishes.
    pub fn of(service: &ServiceRoute, labels: &Labels) -> PublishedPorts {
        let Some(restricted) = &service.restricted_ports else {
            if !Publication::default().selects(labels) {
                return PublishedPorts::default();
            }
            return PublishedPorts {
                address: None,
                is_balancer: is_balancer_on_nodes(service),
                node_ports: service.ports.iter().map(|port| port.node_port).collect(),
                health_port: service.health_check_node_port,
            };
        };

        let nodes = unless_empty(&restricted.nodes);
        let address = unless_empty(&restricted.address);
        // The API server always adds this label. Until then, a selector such as `!exposed` would match by mistake.
        let can_decide = nodes.is_none() || labels.contains_key(PUBLIC_LABEL);
        match Publication::parse(nodes, address) {
            Ok(publication) if can_decide && publication.selects(labels) => PublishedPorts {
                address: publication.address,
                is_balancer: restricted.is_load_balancer,
                node_ports: restricted.node_ports.clone(),
                // The health check listens on all addresses.
                health_port: if publication.address.is_none() { restricted.health_check_node_port } else { 0 },
            },
            _ => PublishedPorts::default(),
        }
    }
}

fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Whether the Service is a LoadBalancer on the addresses of nodes, not necessarily of this one.
pub(super) fn is_balancer_on_nodes(service: &ServiceRoute) -> bool {
    service.is_load_balancer
        || service.limited_balancer.as_ref().is_some_and(|balancer| balancer.is_on_nodes)
        || service.restricted_ports.as_ref().is_some_and(|restricted| restricted.is_load_balancer)
}

/// Whether the node's labels decide about one of the Service's ports.
pub(super) fn depends_on_labels(service: &ServiceRoute) -> bool {
    service.restricted_ports.is_some()
        || is_balancer_on_nodes(service)
        || service.health_check_node_port != 0
        || service.ports.iter().any(|port| port.node_port != 0)
}

#[cfg(test)]
mod tests {
    use super::super::frontends::Routing;
    use super::super::testing::{changes, endpoint, limited, machine, restricted, service, shown};
    use super::*;

    fn labels(words: &str) -> Labels {
        let pairs = words.split_whitespace().filter_map(|word| word.split_once('=')).chain([(PUBLIC_LABEL, "true")]);
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn web(words: &str, number: u8) -> ServiceRoute {
        ServiceRoute { endpoints: vec![endpoint("2.0.0.2", "b")], ..service(words, number) }
    }

    /// The frontends outside the cluster IPs, the health check ports, and the refusals.
    fn open_ports(routing: &Routing) -> String {
        let is_cluster_ip = |ip: Ipv4Addr| routing.frontends().cluster_ips.contains(&ip);
        let frontends =
            routing.frontends().targets.keys().filter(|frontend| !frontend.address.is_some_and(is_cluster_ip));
        let health = routing.health_ports().into_keys().map(|port| format!("health:{port}"));
        let refused = routing
            .refused()
            .into_iter()
            .map(|refusal| format!("({} {}: {})", refusal.service, refusal.request, refusal.cause));
        frontends.map(|frontend| shown(*frontend)).chain(health).chain(refused).collect::<Vec<_>>().join(" ")
    }

    /// The node has the addresses 192.0.2.1 and 192.0.2.9. Another node has 192.0.2.2.
    #[test]
    fn a_node_opens_only_the_ports_that_are_published_there() {
        const ALL: &str = "tcp/*:80 tcp/*:30001 health:31000";
        const REQUESTED: &str = "minipod.dev/publish=requested";

        for (nodes, address, node, want) in [
            ("", "", "", ALL),
            ("", "", "minipod.dev/publish=all", ALL),
            ("", "", REQUESTED, ""),
            ("*", "", REQUESTED, ALL),
            ("disk=ssd", "", "disk=ssd minipod.dev/publish=requested", ALL),
            ("disk=ssd", "", "disk=hdd", ""),
            ("disk in (", "", "disk=ssd", ""),
            ("", "192.0.2.9", REQUESTED, "tcp/192.0.2.9:80 tcp/192.0.2.9:30001"),
            ("", "192.0.2.2", "", ""),
            ("", "203.0.113.1", "", ""),
            ("", "127.0.0.1", REQUESTED, "tcp/127.0.0.1:80 tcp/127.0.0.1:30001"),
            ("disk=ssd", "127.0.0.1", "", ""),
        ] {
            let mut route = ServiceRoute { health_check_node_port: 31_000, ..web("s 80 balancer 30001", 1) };
            if !(nodes.is_empty() && address.is_empty()) {
                route = restricted(route, nodes, address);
            }

            let mut routing = Routing::new("a");
            routing.set_labels(&labels(node));
            routing.change(changes([route]), Some(machine("")));
            assert_eq!(open_ports(&routing), want, "{nodes:?} {address:?} {node:?}");
        }
    }

    #[test]
    fn ports_follow_the_labels_and_the_addresses_of_the_node() {
        let routes = [
            web("open 80 balancer", 1),
            restricted(web("home 81 balancer", 2), "minipod.dev/site=home", ""),
            restricted(web("inner 83 balancer", 4), "minipod.dev/public!=true", ""),
            restricted(web("vpn 82 balancer", 3), "", "100.64.0.5"),
        ];
        let mut routing = Routing::new("a");
        routing.change(changes(routes), Some(machine("")));
        assert_eq!(open_ports(&routing), "tcp/*:80");

        let stale = routing.set_labels(&labels("minipod.dev/site=home minipod.dev/publish=requested"));
        routing.change(stale, None);
        assert_eq!(open_ports(&routing), "tcp/*:81");

        let mut with_vpn = machine("");
        with_vpn.addresses.insert(Ipv4Addr::new(100, 64, 0, 5));
        routing.change(changes([]), Some(with_vpn));
        assert_eq!(open_ports(&routing), "tcp/*:81 tcp/100.64.0.5:82");
    }

    #[test]
    fn a_published_address_takes_no_port_that_is_in_use() {
        const PROGRAM: &str = "(b LoadBalancer: a program of the node listens on the port)";

        // The words of an earlier Service, the later one's address, the host's programs, and the result.
        for (earlier, address, programs, want) in [
            ("a 81", "127.0.0.1", "tcp/127.0.0.1:80", PROGRAM),
            ("a 81", "127.0.0.1", "tcp/*:80", PROGRAM),
            ("a 81", "127.0.0.1", "tcp/192.0.2.1:80", "tcp/127.0.0.1:80"),
            ("a 81", "192.0.2.1", "tcp/127.0.0.1:80", "tcp/192.0.2.1:80"),
            ("a 80 balancer", "127.0.0.1", "", "tcp/*:80 tcp/127.0.0.1:80"),
            ("a 80 balancer", "127.0.0.1", "tcp/127.0.0.1:80", &format!("tcp/*:80 {PROGRAM}")),
            ("a 80 balancer", "192.0.2.1", "", "tcp/*:80 (b LoadBalancer: service a has the port)"),
            ("a 80 192.0.2.1", "192.0.2.1", "", "tcp/192.0.2.1:80 (b LoadBalancer: service a has the port)"),
        ] {
            let routes = [web(earlier, 1), restricted(web("b 80 balancer", 2), "", address)];
            let mut routing = Routing::new("a");
            routing.change(changes(routes), Some(machine(programs)));
            assert_eq!(open_ports(&routing), want, "{earlier} | {address} | {programs}");
        }
    }

    #[test]
    fn source_ranges_hold_at_a_published_address() {
        for (nodes, address) in [("*", ""), ("", "192.0.2.9")] {
            let route = restricted(limited(web("s 80 balancer", 1), "", "198.51.100.0/24"), nodes, address);
            let mut routing = Routing::new("a");
            routing.set_labels(&labels(""));
            routing.change(changes([route]), Some(machine("")));

            let mut targets = routing.frontends().targets.iter();
            let (_, target) = targets.find(|(frontend, _)| frontend.address == address.parse().ok()).expect("a port");
            assert_eq!([[198, 51, 100, 7], [9; 4]].map(|client| target.accepts(client.into())), [true, false]);
        }
    }
}
