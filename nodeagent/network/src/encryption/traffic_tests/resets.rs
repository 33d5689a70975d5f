//! Tests that a node resets every kind of client of a lost pod, with and without encryption.

use std::io::{ErrorKind, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use minipod_proto::v1::ServiceRoute;
use minipod_proto::v1::service_route::{Endpoint, Port};

use super::super::Stage;
use super::super::testing::{Internet, Uplink};
use super::{BACKEND_PORT, Connection, MARKER, Node, TIMEOUT, push_nodes_to_all, uninterrupted};
use crate::{Netns, ServiceExclusions, ServiceRules};

const LOOPBACK_PORT: u16 = 81;

fn connect(from: &Netns, target: &str, to: &Netns) -> Connection {
    let address: SocketAddrV4 = target.parse().expect("an address");
    let connection = Connection::open_from(from, Ipv4Addr::UNSPECIFIED, address, to);
    connection.round_trip(MARKER, target);
    connection
}

fn assert_reset(connection: &Connection, what: &str) {
    connection.client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let outcome = uninterrupted(|| (&connection.client).read(&mut [0]));
    assert_eq!(outcome.map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset), "{what}");
}

fn publish_at_loopback(node: &Node, rules: &mut ServiceRules, backend: Ipv4Addr) {
    let service = ServiceRoute {
        key: "n/loopback".into(),
        cluster_ip: "10.43.0.9".into(),
        is_load_balancer: true,
        is_also_at_loopback: true,
        ports: vec![Port { protocol: "TCP".into(), port: LOOPBACK_PORT.into(), ..Port::default() }],
        endpoints: vec![Endpoint { ip: backend.to_string(), ports: vec![BACKEND_PORT.into()], ..Endpoint::default() }],
        ..ServiceRoute::default()
    };
    let changes = [(service.key.clone(), Some(Arc::new(service)))].into();
    node.machine.run(|| rules.apply(&node.network, changes, &ServiceExclusions::default())).expect("rules");
}

#[test]
fn idle_connections_to_a_lost_pod_are_reset_and_others_stay() {
    for stage in [Stage::Off, Stage::On] {
        let mut internet = Internet::new();
        let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
        let outsider = a.client();
        let mut rules = a.serve(&[b.pod_ip, b.address()]);
        publish_at_loopback(&a, &mut rules, b.pod_ip);
        push_nodes_to_all(stage, &[&a, &b]);

        let to_pod = [
            ("a pod", connect(&a.pod, "10.43.0.1:80", &b.pod)),
            ("a pod without a Service", connect(&a.pod, &format!("{}:{BACKEND_PORT}", b.pod_ip), &b.pod)),
            ("the node", connect(&a.machine.netns, "10.43.0.1:80", &b.pod)),
            ("the node's loopback", connect(&a.machine.netns, &format!("127.0.0.1:{LOOPBACK_PORT}"), &b.pod)),
            ("an outside client", connect(&outsider, "172.16.0.1:30001", &b.pod)),
        ];
        let to_host_network_pod = connect(&a.pod, "10.43.0.2:80", &b.machine.netns);
        let to_machine = Connection::open(&a.machine.netns, b.address(), &b.machine.netns);

        a.machine.run(|| a.network.reset_connections_to(&[b.pod_ip].into())).expect("resets");
        for (client, connection) in &to_pod {
            assert_reset(connection, &format!("{client} in stage {stage:?}"));
        }
        to_host_network_pod.round_trip(MARKER, "another pod");

        a.machine.run(|| a.network.reset_connections_to(&[b.address()].into())).expect("resets");
        assert_reset(&to_host_network_pod, "a pod on the host network");
        to_machine.round_trip(MARKER, "its machine");

        // The address may return with another pod.
        connect(&a.pod, "10.43.0.1:80", &b.pod);
    }
}
