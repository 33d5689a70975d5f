//! Tests the probes and the rules for the host's firewall on the real kernel.

use std::collections::HashSet;
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::*;
use crate::tests::{BRIDGE, netns, on_a_node, wait_until};
use crate::{PortMapping, Protocol, remove_from_machine};

const API_SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 43, 0, 1), 443);
const API_SERVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(192, 168, 77, 1), 6443);
/// The end of both chains in some clouds' images.
const CATCH_ALL: &str = "iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
    iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -j REJECT; iptables -A FORWARD -j REJECT";

fn shell(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().expect("run sh");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn other_node(number: u8) -> OtherNode {
    let pod_cidr = format!("10.99.{number}.0/24").parse().expect("a range");
    OtherNode { name: format!("n{number}"), pod_cidr, address: Some([192, 168, 77, number].into()) }
}

fn open(dir: &Path, number: u8) -> Network {
    let config = NetConfig {
        cluster_cidr: Some("10.99.0.0/16".parse().expect("a range")),
        api: Some(ApiForward { service: API_SERVICE, server: API_SERVER, is_used_by_agent: true }),
        ..NetConfig::of_test(BRIDGE, dir, &other_node(number).pod_cidr.to_string())
    };
    Network::open(config).expect("a network")
}

/// Makes this machine 192.168.77.1, and returns its neighbour and router 192.168.77.2.
fn connect_neighbour() -> Netns {
    let neighbour = netns();
    let path = format!("/proc/{}/fd/{}", std::process::id(), neighbour.as_fd().as_raw_fd());
    shell(&format!(
        "ip link set lo up; ip link add up0 up type veth peer name up0 netns {path}
         ip address add 192.168.77.1/24 dev up0; ip route add default via 192.168.77.2"
    ));
    neighbour.run(|| shell("ip link set up0 up; ip address add 192.168.77.2/24 dev up0")).expect("enter");
    neighbour
}

/// Starts the first node's DNS server, and returns the API server's socket.
fn serve() -> TcpListener {
    serve_dns(1);
    TcpListener::bind(API_SERVER).expect("listen")
}

/// Echoes a node's DNS queries until the process exits.
fn serve_dns(number: u8) {
    let dns = UdpSocket::bind((other_node(number).pod_cidr.gateway(), DNS_PORT)).expect("bind");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        loop {
            if let Ok((length, client)) = dns.recv_from(&mut query) {
                let _ = dns.send_to(&query[..length], client);
            }
        }
    });
}

/// Probes like a restarted agent that has lacked everything. So one round shows what fails.
fn probe_once(network: &Network) -> PodProbeReport {
    let all = PodPathFailure { lacks_dns: true, lacks_api: true, lacks_own_pods: true, ..PodPathFailure::default() };
    PodProber::new(Some(all)).probe(network, Time::default()).expect("a round")
}

fn firewall(name: &'static str, filters_forwarded_ports: bool) -> FirewallSummary {
    FirewallSummary { name, filters_forwarded_ports }
}

fn lacked(report: &PodProbeReport) -> [bool; 3] {
    let failure = report.failure.clone().unwrap_or_default();
    [failure.lacks_dns, failure.lacks_api, failure.lacks_own_pods]
}

#[test]
fn a_firewall_is_named_with_commands_that_fix_it() {
    on_a_node(|dir| {
        let _neighbour = connect_neighbour();
        let network = open(dir, 1);
        let _api = serve();
        assert_eq!(probe_once(&network), PodProbeReport::default());

        shell(
            "nft 'table inet own { chain forward { type filter hook forward priority 0; policy drop; }
                chain input { type filter hook input priority 0; iifname lo accept; counter reject; }; }'",
        );
        let report = probe_once(&network);
        assert_eq!((lacked(&report), report.host_firewall), ([true; 3], firewall("nftables", true)));
        let failure = report.failure.expect("a failure");
        assert_eq!(failure.cause, "nftables (table inet own, chain forward, chain input)");

        shell(failure.fix.split('`').nth(1).expect("commands"));
        let report = probe_once(&network);
        assert_eq!((report.failure, report.host_firewall), (None, firewall("nftables", false)));
        assert!(failure.fix.len() < 540, "an alert has room for 600 bytes, with the node's name: {}", failure.fix);
    });
}

#[test]
fn servers_that_are_down_are_no_failure_of_the_network() {
    on_a_node(|dir| {
        let _neighbour = connect_neighbour();
        assert_eq!(probe_once(&open(dir, 1)).failure, None);
    });
}

#[test]
fn pods_pass_a_catch_all_rule_and_other_machines_do_not() {
    on_a_node(|dir| {
        let neighbour = connect_neighbour();
        let network = open(dir, 1);
        let _api = serve();
        let pod = netns();
        let mapping =
            PortMapping { protocol: Protocol::Tcp, host_ip: None, host_port: 8080, port: 8080, is_requested: false };
        network.attach("pod", &pod, &[mapping]).expect("attach");
        let _server = pod.run(|| TcpListener::bind("0.0.0.0:8080")).expect("enter").expect("listen");
        let is_open = |port: u16| {
            let connect = || TcpStream::connect_timeout(&(*API_SERVER.ip(), port).into(), Duration::from_secs(2));
            neighbour.run(connect).expect("enter").is_ok()
        };
        wait_until("the hostPort is open", || is_open(8080));

        shell(CATCH_ALL);
        let before = shell("iptables -S");
        network.repair().expect("repair");
        let report = probe_once(&network);
        assert_eq!((report.failure, report.host_firewall), (None, firewall("iptables", true)));
        assert!(!is_open(8080) && !is_open(API_SERVER.port()));

        // The administrator's rules come first, and a repair adds nothing twice.
        shell(&format!("iptables -I INPUT -i {BRIDGE} -p tcp -j REJECT --reject-with tcp-reset"));
        let rules = shell("iptables -S");
        network.repair().expect("repair");
        assert_eq!(shell("iptables -S"), rules);
        let report = probe_once(&network);
        assert_eq!(lacked(&report), [false, true, false]);
        shell("iptables -D INPUT 1");

        drop(network);
        remove_from_machine(BRIDGE).expect("the network is removed");
        assert_eq!(shell("iptables -S"), before);
    });
}

#[test]
fn both_ends_notice_a_path_that_is_blocked_in_one_direction() {
    on_a_node(|dir| {
        let machines = [Netns::at(Path::new("/proc/thread-self/ns/net")).expect("its file"), connect_neighbour()];
        let start = |number: u8| {
            let network = open(&dir.join(number.to_string()), number);
            network.set_nodes(None, &[other_node(3 - number)], &[]).expect("routes");
            // Linux before 5.14 adds this route itself.
            shell(&format!("ip route replace broadcast 10.99.{number}.0 dev {BRIDGE} table local"));
            serve_dns(number);
            let mut prober = PodProber::default();
            prober.attach(network.probe_inputs().config).expect("a namespace");
            (network, prober)
        };
        let nodes = [1, 2].map(|number| machines[usize::from(number - 1)].run(|| start(number)).expect("enter"));
        let round = |index: usize| {
            let (network, prober) = &nodes[index];
            let namespace = prober.namespace.as_ref().expect("a namespace");
            let round = namespace.run_round(network.probe_inputs().peers.as_deref(), None).expect("a round");
            let result = round.peers.expect("known nodes").into_values().next().expect("a peer");
            [result.has_responded, result.was_heard]
        };

        assert_eq!([round(0), round(1), round(0)], [[true, false], [true, false], [true, true]]);

        shell("iptables -A FORWARD -i up0 -m conntrack --ctstate NEW -j DROP");
        assert_eq!([round(1), round(0)], [[false, true], [true, false]]);
    });
}

#[test]
fn the_namespace_is_no_pod_and_goes_with_the_prober() {
    on_a_node(|dir| {
        let network = open(dir, 1);
        let config = network.probe_inputs().config;
        let mut prober = PodProber::default();
        prober.attach(config).expect("a namespace");
        assert_eq!(network.reconcile(HashSet::new).expect("reconcile"), [""; 0]);
        assert!(network.is_unused() && network.attachments().expect("attachments").is_empty());
        assert!(namespace::is_attached(BRIDGE));

        shell(&format!("ip link delete {}", veth_name(BRIDGE)));
        prober.attach(config).expect("a new namespace");
        assert!(namespace::is_attached(BRIDGE));

        drop(prober);
        wait_until("the veth goes with the namespace", || !namespace::is_attached(BRIDGE));
    });
}

/// The neighbour is an outside client of a `hostPort` for UDP. It has a second address that nobody has seen before.
#[test]
fn a_port_is_blocked_only_while_the_firewall_refuses_its_usual_clients() {
    on_a_node(|dir| {
        let neighbour = connect_neighbour();
        neighbour.run(|| shell("ip address add 192.168.77.3/24 dev up0")).expect("enter");
        let network = open(dir, 1);
        network.set_screening(true).expect("the rules");

        let pod = netns();
        let mapping =
            PortMapping { protocol: Protocol::Udp, host_ip: None, host_port: 5353, port: 53, is_requested: false };
        network.attach("pod", &pod, &[mapping]).expect("attach");
        let server = pod.run(|| UdpSocket::bind("0.0.0.0:53")).expect("enter").expect("a port");
        server.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");

        // Such a datagram arrives in fragments.
        let send_from = |address: &str| {
            let client = neighbour.run(|| UdpSocket::bind((address, 0))).expect("enter").expect("a socket");
            client.send_to(&[7; 4000], "192.168.77.1:5353").expect("sent");
        };
        let mut monitor = BlockedPortMonitor::default();
        let mut blocked = || (0..4).map(|_| monitor.check(&network, BRIDGE, Time::default())).last().expect("rounds");

        shell("iptables -A INPUT -p udp -s 192.168.77.3 -j DROP");
        send_from("192.168.77.3");
        wait_until("a blocked port", || !blocked().is_empty());
        let [port] = &blocked()[..] else { panic!("want one port") };
        assert_eq!((port.port, port.is_host_port, port.firewall.as_str()), (5353, true, "iptables"));

        send_from("192.168.77.2");
        assert_eq!(server.recv(&mut [0; 8000]).expect("the datagram"), 4000);
        assert_eq!(blocked(), []);
        send_from("192.168.77.3");
        assert_eq!(blocked(), [], "a stranger");

        shell("iptables -A INPUT -p udp -j DROP");
        send_from("192.168.77.2");
        wait_until("a blocked port", || !blocked().is_empty());
    });
}

#[test]
fn a_neighbour_with_a_route_to_pods_is_subject_to_the_forward_rules() {
    on_a_node(|dir| {
        let neighbour = connect_neighbour();
        neighbour.run(|| shell("ip route add 10.99.1.0/24 via 192.168.77.1")).expect("enter");
        shell("iptables -P FORWARD DROP");
        let network = open(dir, 1);
        network.set_screening(true).expect("the rules");

        let pod = netns();
        let address = network.attach("pod", &pod, &[]).expect("attach").ip;
        let _server = pod.run(|| TcpListener::bind("0.0.0.0:80")).expect("enter").expect("a port");
        let connect = || TcpStream::connect_timeout(&(address, 80).into(), Duration::from_millis(900)).is_ok();
        let connects = || neighbour.run(connect).expect("enter");

        network.set_nodes(None, &[other_node(2)], &[]).expect("a route");
        wait_until("a connection from a node", connects);

        network.set_nodes(None, &[other_node(3)], &[]).expect("a route");
        assert!(!connects());

        shell("iptables -I FORWARD -s 192.168.77.2 -j ACCEPT");
        wait_until("a connection that the administrator allows", connects);
    });
}
