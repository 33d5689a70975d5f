//! Tests that the agent notices and repairs what a firewall service or an administrator does to its tables. Those of
//! NetworkPolicies and IPv6 have their own tests.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::v1::ServiceRoute;
use minipod_proto::v1::service_route::{Endpoint, Port};

use crate::sleep::{SleepRules, WatchedPods};
use crate::tests::{BRIDGE, netns, on_a_node, open, wait_until, wire};
use crate::{PortMapping, Protocol, ServiceChanges, ServiceExclusions, ServiceRules, firewall};

const SERVICE: &str = "10.43.0.9:80";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The commands with which a firewall service would reload today's ruleset, after `nft list ruleset` has saved it.
fn save_ruleset() -> String {
    let listed = firewall::run_nft(&["list", "ruleset"], "").expect("listed");

    // Some kernels cannot load the queue's rule in the form in which nft prints it.
    let lines: Vec<&str> = listed.lines().filter(|line| !line.to_lowercase().contains("queue")).collect();
    format!("flush ruleset\n{}\n", lines.join("\n"))
}

/// The commands that leave a table without effect, or with outdated contents.
fn damages(suffix: &str, reload: &str) -> [String; 4] {
    let table = firewall::table_name(BRIDGE) + suffix;
    [
        reload.to_owned(),
        format!("flush table ip {table}"),
        format!("add table ip {table} {{ flags dormant; }}"),
        format!("delete table ip {table}"),
    ]
}

fn service(endpoint: Ipv4Addr, port: u32, is_sticky: bool) -> ServiceChanges {
    let service = ServiceRoute {
        key: "n/web".into(),
        cluster_ip: "10.43.0.9".into(),
        is_sticky,
        ports: vec![Port { protocol: "TCP".into(), port: 80, ..Port::default() }],
        endpoints: vec![Endpoint { ip: endpoint.to_string(), ports: vec![port], ..Endpoint::default() }],
        ..ServiceRoute::default()
    };
    [(service.key.clone(), Some(Arc::new(service)))].into()
}

fn services_are_repaired(is_sticky: bool) {
    on_a_node(|dir| {
        let network = open(dir);
        let client = netns();
        let server = netns();
        network.attach("client", &client, &[]).expect("attached");
        let server_ip = network.attach("server", &server, &[]).expect("attached").ip;
        let _listener = server.run(|| TcpListener::bind((server_ip, 8080))).expect("entered").expect("a port");
        let address: SocketAddr = SERVICE.parse().expect("an address");

        let mut rules = ServiceRules::new(BRIDGE, "a");
        let exclusions = ServiceExclusions::default();
        rules.apply(&network, service(server_ip, 9090, is_sticky), &exclusions).expect("the old port");
        let reload = save_ruleset();
        rules.apply(&network, service(server_ip, 8080, is_sticky), &exclusions).expect("the new port");

        for damage in damages(firewall::SERVICES, &reload) {
            assert!(!rules.has_lost_rules(), "before {damage}");
            firewall::nft(&damage).expect(&damage);
            assert!(rules.has_lost_rules(), "{damage}");

            rules.apply(&network, ServiceChanges::new(), &exclusions).expect(&damage);
            client.run(|| TcpStream::connect_timeout(&address, TIMEOUT)).expect("entered").expect(&damage);
        }
    });
}

#[test]
fn the_table_of_services_is_repaired() {
    services_are_repaired(false);
}

#[test]
fn the_table_of_services_is_repaired_with_session_affinity() {
    services_are_repaired(true);
}

#[test]
fn a_restored_table_does_not_outlive_its_services() {
    on_a_node(|dir| {
        let network = open(dir);
        let mut rules = ServiceRules::new(BRIDGE, "a");
        let exclusions = ServiceExclusions::default();
        rules.apply(&network, service(Ipv4Addr::new(10, 99, 0, 2), 8080, false), &exclusions).expect("a Service");
        let reload = save_ruleset();
        rules.apply(&network, [("n/web".to_owned(), None)].into(), &exclusions).expect("no Service");
        assert!(!rules.has_lost_rules());

        firewall::nft(&reload).expect("reloaded");
        assert!(rules.has_lost_rules());
        rules.apply(&network, ServiceChanges::new(), &exclusions).expect("repaired");
        assert!(!save_ruleset().contains(firewall::SERVICES));
    });
}

#[test]
fn the_table_of_the_network_is_repaired() {
    on_a_node(|dir| {
        let network = open(dir);
        let reload = save_ruleset();
        let pod = netns();
        let mapping =
            PortMapping { protocol: Protocol::Udp, host_ip: None, host_port: 53, port: 5353, is_requested: false };
        let pod_ip = network.attach("pod", &pod, &[mapping]).expect("attached").ip;
        let gateway = Ipv4Addr::new(10, 99, 0, 1);

        for damage in damages("", &reload) {
            assert!(!network.has_lost_rules(), "before {damage}");
            firewall::nft(&damage).expect(&damage);
            assert!(network.has_lost_rules(), "{damage}");

            // This flow begins without address translation.
            let receiver = pod.run(|| UdpSocket::bind((pod_ip, 5353))).expect("entered").expect("a port");
            receiver.set_nonblocking(true).expect("nonblocking");
            let sender = UdpSocket::bind((gateway, 0)).expect("a port");
            let reaches_pod = || {
                // If no pod had the port, the kernel reports that as an error of the next call.
                let _ = sender.send_to(b"word", (gateway, 53));
                receiver.recv(&mut [0; 8]).is_ok()
            };
            assert!(!reaches_pod(), "{damage}");

            network.repair().expect(&damage);
            wait_until(&damage, reaches_pod);
        }
    });
}

#[test]
fn udp_flows_are_repaired_also_if_a_pod_start_has_restored_the_table() {
    on_a_node(|dir| {
        let network = open(dir);
        let outside = netns();
        wire(("up0", "192.168.77.1/24"), ("up0", "192.168.77.2/24"), &outside);
        let server = outside.run(|| UdpSocket::bind("192.168.77.2:514")).expect("entered").expect("a port");
        server.set_read_timeout(Some(TIMEOUT)).expect("a timeout");

        let pod = netns();
        let pod_ip = network.attach("pod", &pod, &[]).expect("attached").ip;
        let sender = pod.run(|| UdpSocket::bind((pod_ip, 0))).expect("entered").expect("a port");
        let source_seen = || {
            sender.send_to(b"word", "192.168.77.2:514").expect("sent");
            let (_, source) = server.recv_from(&mut [0; 8]).expect("received");
            source.ip()
        };

        // Like most firewalls, this one tracks connections.
        let chain = "chain forward { type filter hook forward priority 0; ct state invalid drop; }";
        firewall::nft(&format!("flush ruleset\ntable ip own {{ {chain}; }}\n")).expect("reloaded");
        assert_eq!(source_seen(), pod_ip);

        let mapping =
            PortMapping { protocol: Protocol::Tcp, host_ip: None, host_port: 80, port: 8080, is_requested: false };
        let second_pod = netns();
        network.attach("second", &second_pod, &[mapping]).expect("attached");
        network.repair().expect("repaired");
        assert_eq!(source_seen(), Ipv4Addr::new(192, 168, 77, 1));
    });
}

#[test]
fn the_table_of_sleep_is_repaired() {
    on_a_node(|dir| {
        let network = open(dir);
        let pod = netns();
        let pod_ip = network.attach("pod", &pod, &[]).expect("attached").ip;
        let _listener = pod.run(|| TcpListener::bind((pod_ip, 8080))).expect("entered").expect("a port");

        let mut rules = SleepRules::new(BRIDGE);
        rules.apply(&WatchedPods::default()).expect("a table");
        let reload = save_ruleset();
        let watched = WatchedPods { all: [pod_ip].into(), ..WatchedPods::default() };
        rules.apply(&watched).expect("a pod");

        for damage in damages(firewall::SLEEP, &reload) {
            assert!(rules.is_intact(), "before {damage}");
            firewall::nft(&damage).expect(&damage);
            assert!(!rules.is_intact(), "{damage}");

            rules.apply(&watched).expect(&damage);
            TcpStream::connect((pod_ip, 8080)).expect("a connection");
            let activity = rules.read_activity(&[(pod_ip, Duration::MAX)].into()).expect("the activity");
            assert!(activity[&pod_ip].unused < TIMEOUT, "{damage}: {activity:?}");
        }
    });
}
