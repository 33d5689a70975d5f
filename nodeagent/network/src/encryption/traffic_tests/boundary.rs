//! Tests that, with WireGuard encryption enabled, cluster traffic stays on minipod's interfaces when other software
//! changes routes and rules, and when LAN neighbours send packets to cluster addresses.

use super::secrecy::{assert_dropped, connections, send_everywhere};
use super::*;
use crate::{remove_from_machine, source_without_vpn};

const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;
/// The addresses on the link of [`Node::client`].
const NODE_ON_LAN: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 1);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 2);
const CLUSTER_IP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 43, 0, 1), 80);
/// As with wg-quick, these rules have no priority, so the kernel puts them before all others.
const FULL_TUNNEL_UP: &str = "rule add not fwmark 51820 table 52\nrule add table main suppress_prefixlength 0";
const FULL_TUNNEL_DOWN: &str = "rule del table 52\nrule del table main suppress_prefixlength 0";

/// Gives the node a second link to the internet, with a default route in table 52. No rule leads there yet. The link
/// does not encrypt, so the capture sees all that a VPN's provider would see.
fn add_vpn(internet: &Internet, node: &Node) {
    let machine = &node.machine.netns;
    let netns_path = format!("/proc/{}/fd/{}", std::process::id(), machine.as_fd().as_raw_fd());
    ip(&internet.netns, &format!("link add vpn up type veth peer name vpn netns {netns_path}"));
    ip(&internet.netns, "addr add 198.19.0.1/24 dev vpn");

    ip(machine, "link set vpn up\naddr add 198.19.0.2/24 dev vpn");
    ip(machine, "route add default via 198.19.0.1 table 52\nroute add throw 172.16.0.0/24 table 52");

    // wg-quick protects its address in this way.
    let guard = "iifname != vpn ip daddr 198.19.0.2 fib saddr type != local drop";
    nft(
        machine,
        &format!("table ip vpn {{ chain guard {{ type filter hook prerouting priority -299; {guard}; }}; }}\n"),
    );
}

/// Does what the agent does when it is notified of a change.
fn react(node: &Node) {
    node.machine.run(|| node.network.restore_routes()).expect("routes");
}

fn allow(node: &Node, sources: &[&str]) {
    let ranges: Vec<Cidr> = sources.iter().copied().map(range).collect();
    node.machine.run(|| node.network.set_cluster_ip_sources(&ranges));
    assert_eq!(node.network.encryption().problem, None);
}

fn send_to(from: &Netns, source: Ipv4Addr, target: SocketAddrV4, data: &[u8]) {
    let socket = inside(from, || UdpSocket::bind((source, 0))).expect("bind");
    socket.send_to(data, target).expect("sent");
}

fn listen(netns: &Netns) -> UdpSocket {
    let socket = inside(netns, || UdpSocket::bind((ANY, BACKEND_PORT))).expect("bind");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    socket
}

/// Asserts that the neighbour's packet for `target` does not reach `backend`, and that one for the node port does.
#[track_caller]
fn assert_closed(neighbour: &Netns, source: Ipv4Addr, target: SocketAddrV4, backend: &UdpSocket) {
    let node_port = SocketAddrV4::new(NODE_ON_LAN, 30_001);
    let intrude = || send_to(neighbour, source, target, b"intruder");
    assert_dropped(backend, intrude, || send_to(neighbour, source, node_port, b"control"));
}

/// Asserts that the node reports the diverted range, and has no problem that would make it NotReady.
#[track_caller]
fn assert_diverted(node: &Node, taken: Cidr) {
    let Reachability::Broken { why, .. } = node.network.reachability() else {
        panic!("the node does not report {taken}")
    };
    assert!(why.contains(&format!("a routing rule of another program takes the packets for {taken}")), "{why}");

    let report = node.network.encryption();
    assert_eq!((report.stage, report.problem), (Stage::On, None));
}

fn assert_works_encrypted(a: &Node, b: &Node, client: &Netns, capture: &Capture, when: &str) {
    for (what, connection, _) in connections(a, b, client) {
        connection.round_trip(MARKER, &format!("{what}, {when}"));
    }
    Connection::open(&b.pod, a.pod_ip, &a.pod).round_trip(MARKER, when);
    Connection::open(&b.pod, a.address(), &a.machine.netns).round_trip(MARKER, when);
    Connection::open(&a.machine.netns, a.pod_ip, &a.pod).round_trip(MARKER, when);

    send_everywhere(a, b);
    capture.assert_clean(a, when);
}

#[test]
fn pods_work_and_stay_encrypted_beside_a_vpn() {
    let mut internet = Internet::new();
    let mut a = Node::new(&mut internet, 1, Uplink::OneToOneNat);
    let b = Node::new(&mut internet, 2, Uplink::Public);
    let client = a.client();
    add_vpn(&internet, &a);
    a.serve(&[b.pod_ip, b.address()]);
    push_nodes_to_all(Stage::On, &[&a, &b]);
    let capture = Capture::start(&internet);
    let usual_rules = ip(&a.machine.netns, "rule");

    for (up, down) in [
        ("rule add priority 5270 lookup 52", "rule del priority 5270"),
        ("rule add priority 100 lookup 52", "rule del priority 100"),
        ("route add 10.42.2.0/25 via 198.19.0.1", "route del 10.42.2.0/25"),
        (FULL_TUNNEL_UP, FULL_TUNNEL_DOWN),
    ] {
        ip(&a.machine.netns, up);
        send_everywhere(&a, &b);
        capture.assert_clean(&a, &format!("before the agent hears of {up}"));

        react(&a);
        assert_works_encrypted(&a, &b, &client, &capture, up);

        ip(&a.machine.netns, down);
        react(&a);
        assert_eq!(ip(&a.machine.netns, "rule"), usual_rules);
    }

    ip(&a.machine.netns, "rule add priority 1 lookup 52");
    react(&a);
    assert_diverted(&a, b.config.pod_cidr);
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "behind a rule that cannot be overtaken");
    ip(&a.machine.netns, "rule del priority 1 lookup 52");

    for taken in [Cidr::around(b.address(), 32), a.config.pod_cidr] {
        ip(&a.machine.netns, &format!("rule add priority 1 to {taken} lookup 52"));
        react(&a);
        assert_diverted(&a, taken);
        ip(&a.machine.netns, "rule del priority 1 lookup 52");
    }
    react(&a);
    assert!(!format!("{:?}", a.network.reachability()).contains("a routing rule"));

    a.network.close();
    a.machine.run(|| remove_from_machine(BRIDGE)).expect("an empty kernel");
    assert_eq!(ip(&a.machine.netns, "rule").lines().count(), 3);
    ip(&a.machine.netns, FULL_TUNNEL_UP);
    a.reopen();
    a.serve(&[b.pod_ip, b.address()]);
    assert_works_encrypted(&a, &b, &client, &capture, "with a VPN that starts before the agent");
}

#[test]
fn only_a_full_tunnel_hides_the_address_of_the_machine() {
    let mut internet = Internet::new();
    let a = Node::new(&mut internet, 1, Uplink::Public);
    add_vpn(&internet, &a);
    ip(&a.machine.netns, "tuntap add tun0 mode tun\nlink set tun0 up\naddr add 10.8.0.2/24 dev tun0");

    for (change, is_hidden) in [
        ("route add 128.0.0.0/1 via 198.19.0.1", true),
        ("route del 128.0.0.0/1", false),
        ("route del default\nroute add default via 198.18.1.1 metric 100", false),
        ("route add default via 198.19.0.1 metric 50", false),
        ("route replace default dev tun0 metric 50", true),
        ("route del default metric 100", false),
        ("route add 203.0.113.9 via 198.18.1.1", true),
        ("route replace default via 198.18.1.1 metric 50", false),
        (FULL_TUNNEL_UP, true),
        ("route add 198.18.2.10 via 198.19.0.1 table 52", false),
    ] {
        ip(&a.machine.netns, change);
        let found = a.machine.run(|| source_without_vpn([198, 18, 2, 10].into()));
        assert_eq!(found, is_hidden.then(|| a.address()), "{change}");
    }
}

#[test]
fn a_reconfigured_link_lets_no_packet_of_a_pod_out() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let client = a.client();
    let machine = &a.machine.netns;
    a.serve(&[b.pod_ip, b.address()]);
    push_nodes_to_all(Stage::On, &[&a, &b]);
    let capture = Capture::start(&internet);

    // systemd-networkd sets the address again, and deletes the routes that have no link.
    let reconfigure = "addr del 198.18.1.10/24 dev eth0
        route flush table all type unreachable
        addr add 198.18.1.10/24 dev eth0
        route add default via 198.18.1.1";
    ip(machine, reconfigure);
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "before the agent reacts");

    react(&a);
    assert_works_encrypted(&a, &b, &client, &capture, "after the agent has reacted");

    ip(machine, "route flush table all proto 109");
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "without any route of the agent");

    nft(machine, "flush ruleset\n");
    send(&a.pod, ANY, b.pod_ip, MARKER);
    capture.assert_clean(&a, "with only the routing rules");
}

#[test]
fn a_neighbour_reaches_cluster_ips_only_from_an_allowed_range() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let neighbour = a.client();
    let backend = listen(&a.pod);
    a.serve(&[a.pod_ip, b.pod_ip, NEIGHBOUR]);
    push_nodes_to_all(Stage::Off, &[&a, &b]);
    Connection::open_from(&neighbour, ANY, CLUSTER_IP, &a.pod).round_trip(MARKER, "in an unencrypted cluster");

    push_nodes_to_all(Stage::On, &[&a, &b]);
    assert_closed(&neighbour, ANY, CLUSTER_IP, &backend);
    for from in [&a.pod, &a.machine.netns] {
        let service = SocketAddrV4::new([10, 43, 0, 3].into(), 80);
        Connection::open_from(from, ANY, service, &neighbour).round_trip(MARKER, "to an endpoint outside the cluster");
    }

    for sources in ["0.0.0.0/0", "172.16.0.0/24"] {
        allow(&a, &[sources]);
        let remote = SocketAddrV4::new([10, 43, 0, 2].into(), 80);
        Connection::open_from(&neighbour, ANY, remote, &b.pod).round_trip(MARKER, sources);
        Connection::open_from(&neighbour, ANY, CLUSTER_IP, &a.pod).round_trip(MARKER, sources);
        assert_closed(&neighbour, ANY, SocketAddrV4::new(a.pod_ip, BACKEND_PORT), &backend);
    }

    allow(&a, &["172.16.0.3/32", "172.16.1.0/24"]);
    assert_closed(&neighbour, ANY, CLUSTER_IP, &backend);

    push_nodes_to_all(Stage::Off, &[&a, &b]);
    Connection::open_from(&neighbour, ANY, CLUSTER_IP, &a.pod).round_trip(MARKER, "after decryption");
}

/// The cluster IP is outside the protected ranges here, like one of an additional ServiceCIDR.
#[test]
fn a_lan_inside_the_ranges_works_but_reaches_no_pod_and_no_cluster_ip() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let neighbour = a.client();
    let machine = &a.machine.netns;
    let backend = listen(&a.pod);
    a.serve(&[a.pod_ip]);
    push_nodes_to_all(Stage::On, &[&a, &b]);

    for lan in ["10.42.200.0/24", "10.43.0.0/24"].map(range) {
        let own = lan.nth(100);
        let other = lan.nth(200);
        ip(&neighbour, &format!("addr add {other}/24 dev eth0\nroute replace 10.43.0.1 via {NODE_ON_LAN}"));
        // A DHCP client sets its router before the agent reacts to the address.
        ip(machine, &format!("addr add {own}/24 dev eth1\nroute replace 203.0.113.0/24 via {other} dev eth1"));
        react(&a);

        Connection::open(&neighbour, own, machine).round_trip(MARKER, "from the LAN");
        Connection::open(machine, other, &neighbour).round_trip(MARKER, "to the LAN");
        Connection::open(&a.pod, other, &neighbour).round_trip(MARKER, "from a pod to the LAN");
        assert_closed(&neighbour, other, CLUSTER_IP, &backend);
        assert_closed(&neighbour, other, SocketAddrV4::new(a.pod_ip, BACKEND_PORT), &backend);
    }

    allow(&a, &["172.16.0.0/24"]);
    Connection::open_from(&neighbour, NEIGHBOUR, CLUSTER_IP, &a.pod).round_trip(MARKER, "from an allowed range");
}

#[test]
fn a_node_remembers_the_allowed_sources() {
    let mut internet = Internet::new();
    let mut a = Node::new(&mut internet, 1, Uplink::Public);
    let neighbour = a.client();
    a.serve(&[a.pod_ip]);
    push_nodes_to_all(Stage::On, &[&a]);
    allow(&a, &["172.16.0.2/32"]);

    a.reopen();
    Connection::open_from(&neighbour, ANY, CLUSTER_IP, &a.pod)
        .round_trip(MARKER, "after a restart without an API server");
    ip(&neighbour, "addr add 172.16.0.3/24 dev eth0");
    assert_closed(&neighbour, [172, 16, 0, 3].into(), CLUSTER_IP, &listen(&a.pod));
}
