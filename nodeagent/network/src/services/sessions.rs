//! Decides which UDP and SCTP flows (*sessions*) lose their conntrack entry after a Service change. Such flows are
//! never closed, so they would keep sending to a removed backend. The session of a client that the Service no longer
//! accepts is dropped too. All other sessions stay with their backend.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use super::frontends::{Delta, Frontend, Routing};
use crate::Protocol;
use crate::conntrack::{self, Connection};

pub(super) fn has_sessions(frontend: &Frontend) -> bool {
    frontend.protocol != Protocol::Tcp
}

/// The frontends (Service addresses and ports) that have lost a backend, gained their first one, or changed their
/// allowed clients.
pub(super) fn concerned(delta: &Delta) -> impl Iterator<Item = Frontend> {
    let Delta { before, after } = delta;
    let has_moved = move |frontend: &&Frontend| match (before.targets.get(*frontend), after.targets.get(*frontend)) {
        (Some(old), Some(new)) if old.clients != new.clients => true,
        (Some(old), Some(new)) => old.backends.iter().any(|backend| new.backends.binary_search(backend).is_err()),
        _ => true,
    };
    let moved = before.targets.keys().chain(after.targets.keys()).filter(has_moved);
    moved.chain(before.excluded.symmetric_difference(&after.excluded)).copied().filter(has_sessions)
}

/// Whether a session targets one of the `concerned` frontends, and goes to a destination that the current rules would
/// not choose.
pub(super) fn must_move(connection: &Connection, concerned: &BTreeSet<Frontend>, routing: &Routing) -> bool {
    let protocol = if connection.protocol == conntrack::UDP { Protocol::Udp } else { Protocol::Sctp };
    let exact = Frontend { address: Some(connection.to), protocol, port: connection.port };
    let of_node = routing.is_own_address(connection.to).then_some(exact.at(None));
    let all_ports = Frontend::all_ports(connection.to);
    if ![exact, all_ports].into_iter().chain(of_node).any(|frontend| concerned.contains(&frontend)) {
        return false;
    }

    let all = routing.frontends();
    if let Some(target) = all.targets.get(&all_ports)
        && !all.targets.contains_key(&exact)
    {
        return !target.backends.contains(&SocketAddrV4::new(*connection.receiver.ip(), 0));
    }

    let of_node = of_node.filter(|_| !all.excluded.contains(&exact));
    match all.targets.get(&exact).or_else(|| all.targets.get(&of_node?)) {
        Some(target) => {
            target.backends.binary_search(&connection.receiver).is_err() || !target.accepts(connection.from)
        }
        None => connection.receiver != SocketAddrV4::new(connection.to, connection.port),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ServiceRoute;

    use super::super::testing::{changes, endpoint, limited, machine, service};
    use super::*;

    #[test]
    fn only_the_sessions_of_a_removed_endpoint_move() {
        // The endpoints before and after, the session's destination before and after NAT, and whether it moves.
        for (before, after, called, receiver, want) in [
            ("1 2", "1", "10.43.0.1:53", "2.0.0.2:8", true),
            ("1 2", "1", "10.43.0.1:53", "2.0.0.1:8", false),
            ("1 2", "1", "192.0.2.1:53", "2.0.0.2:8", true),
            ("1 2", "1", "192.0.2.1:53", "2.0.0.1:8", false),
            ("1 2", "1", "10.43.0.9:53", "2.0.0.9:8", false),
            ("1 2", "1", "203.0.113.1:53", "203.0.113.1:53", false),
            ("1 2", "1", "192.0.2.9:53", "192.0.2.9:53", false),
            ("1", "1 2", "10.43.0.1:53", "2.0.0.1:8", false),
            ("1", "", "10.43.0.1:53", "2.0.0.1:8", true),
            ("", "1", "192.0.2.1:53", "192.0.2.1:53", true),
        ] {
            for (name, protocol) in [("UDP", conntrack::UDP), ("SCTP", conntrack::SCTP)] {
                let state = |numbers: &str| {
                    let endpoints = numbers.split_whitespace().map(|it| endpoint(&format!("2.0.0.{it}"), "a"));
                    let mut route = ServiceRoute { endpoints: endpoints.collect(), ..service("s 53 balancer", 1) };
                    route.ports[0].protocol = name.into();
                    changes([route])
                };

                let mut routing = Routing::new("a");
                routing.change(state(before), Some(machine("udp/192.0.2.9:53 sctp/192.0.2.9:53")));
                let concerned = concerned(&routing.change(state(after), None)).collect();
                let [called, receiver]: [SocketAddrV4; 2] = [called, receiver].map(|it| it.parse().expect(it));
                let session =
                    Connection { from: [9; 4].into(), to: *called.ip(), protocol, port: called.port(), receiver };
                assert_eq!(must_move(&session, &concerned, &routing), want, "{before} > {after}: {session:?}");
            }
        }
    }

    #[test]
    fn a_session_on_any_port_follows_a_lasting_address() {
        let state =
            |ip| ServiceRoute { forwards_all_ports: true, endpoints: vec![endpoint(ip, "a")], ..service("s 9", 1) };
        let mut routing = Routing::new("a");
        routing.change(changes([state("2.0.0.1")]), None);
        let concerned = concerned(&routing.change(changes([state("2.0.0.2")]), None)).collect();

        for (receiver, want) in [("2.0.0.1:8125", true), ("2.0.0.2:8125", false)] {
            let receiver = receiver.parse().expect("an address");
            let to = [10, 43, 0, 1].into();
            let session = Connection { from: [9; 4].into(), to, protocol: conntrack::UDP, port: 8125, receiver };
            assert_eq!(must_move(&session, &concerned, &routing), want, "{session:?}");
        }
    }

    #[test]
    fn new_source_ranges_end_the_sessions_of_other_clients() {
        let mut open = ServiceRoute { endpoints: vec![endpoint("2.0.0.1", "a")], ..service("s 53 balancer", 1) };
        open.ports[0].protocol = "UDP".into();
        let mut routing = Routing::new("a");
        routing.change(changes([open.clone()]), Some(machine("")));
        let concerned = concerned(&routing.change(changes([limited(open, "", "9.9.9.0/24")]), None)).collect();
        let receiver = "2.0.0.1:8".parse().expect("an address");

        for (from, to, want) in
            [([9; 4], [192, 0, 2, 1], false), ([8; 4], [192, 0, 2, 1], true), ([8; 4], [10, 43, 0, 1], false)]
        {
            let session = Connection { from: from.into(), to: to.into(), protocol: conntrack::UDP, port: 53, receiver };
            assert_eq!(must_move(&session, &concerned, &routing), want, "{session:?}");
        }
    }
}
