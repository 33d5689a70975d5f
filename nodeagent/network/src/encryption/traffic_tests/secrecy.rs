//! Tests with WireGuard encryption fully enabled (stage `On`): no unencrypted packet leaves, and no unencrypted or
//! forged packet arrives.

use super::*;
use crate::encryption::device::{self, Device};
use crate::{ApiForward, NAMESERVER, remove_from_machine};

const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

/// One connection of each kind from `a` to `b`, with the source address that `b` sees in encryption stage `On`.
pub(super) fn connections(a: &Node, b: &Node, client: &Netns) -> Vec<(String, Connection, Ipv4Addr)> {
    let host = &a.machine.netns;
    let gateway = a.config.pod_cidr.gateway();
    let mut all = vec![("the machine to a pod".to_owned(), Connection::open(host, b.pod_ip, &b.pod), gateway)];
    for (number, address, to) in [(1, b.pod_ip, &b.pod), (2, b.address(), &b.machine.netns)] {
        let direct = SocketAddrV4::new(address, BACKEND_PORT);
        let cluster_ip = SocketAddrV4::new([10, 43, 0, number].into(), 80);
        let node_port = SocketAddrV4::new([172, 16, 0, 1].into(), 30_000 + u16::from(number));
        for (who, from, source, target, seen) in [
            ("a pod", &a.pod, ANY, direct, a.pod_ip),
            ("a pod", &a.pod, ANY, cluster_ip, a.pod_ip),
            ("the bridge's address", host, gateway, direct, gateway),
            ("the machine", host, ANY, cluster_ip, gateway),
            ("the machine", host, ANY, node_port, gateway),
            ("a client", client, ANY, node_port, gateway),
        ] {
            all.push((format!("{who} to {target}"), Connection::open_from(from, source, target, to), seen));
        }
    }

    all
}

/// Sends the marker from `a` in all ways that need no reply.
pub(super) fn send_everywhere(a: &Node, b: &Node) {
    for target in [b.pod_ip, b.address(), [10, 42, 77, 2].into(), [10, 43, 0, 1].into(), NAMESERVER] {
        send(&a.pod, ANY, target, MARKER);
        send(&a.machine.netns, a.config.pod_cidr.gateway(), target, MARKER);
    }
    for target in [b.pod_ip, [10, 43, 0, 1].into(), NAMESERVER] {
        send(&a.machine.netns, ANY, target, MARKER);
    }
}

#[test]
fn no_plaintext_crosses_the_wire_under_any_node_failure() {
    let mut internet = Internet::new();
    let [mut a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let client = a.client();
    let capture = Capture::start(&internet);
    a.filter_reverse_paths_loosely();
    let mut services = a.serve(&[b.pod_ip, b.address()]);
    push_nodes_to_all(Stage::Off, &[&a, &b]);
    for (what, connection, _) in connections(&a, &b, &client) {
        capture.leaks(&a);
        connection.round_trip(MARKER, &what);
        assert!(!capture.leaks(&a).is_empty(), "the capture does not see {what}");
    }

    push_nodes_to_all(Stage::On, &[&a, &b]);
    capture.leaks(&a);
    let open = connections(&a, &b, &client);
    for (what, connection, seen) in &open {
        connection.round_trip(MARKER, what);
        assert_eq!(connection.sender(), *seen, "{what}");
    }
    let direct = SocketAddrV4::new(b.address(), BACKEND_PORT);
    let cluster_ip = "10.43.0.2:80".parse().expect("a port");
    let node_port = SocketAddrV4::new([172, 16, 0, 1].into(), 30_002);
    echo_by_udp(&[(&a.pod, direct), (&a.pod, cluster_ip), (&client, node_port)], &b.machine.netns);
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "in the stage On");
    let both_ways = |a: &Node, when: &str| {
        for (from, to) in [(a, &b), (&b, a)] {
            Connection::open(&from.pod, to.pod_ip, &to.pod).round_trip(MARKER, when);
            Connection::open(&from.pod, to.address(), &to.machine.netns).round_trip(MARKER, when);
        }
        send_everywhere(a, &b);
        capture.assert_clean(a, when);
    };

    let rules = ip(&a.machine.netns, "rule");
    ip(&a.machine.netns, "rule del priority 1092\nrule del priority 1093\nrule del priority 1094");
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "without routing rules");
    a.machine.run(|| a.network.restore_routes()).expect("routes");
    assert_eq!(ip(&a.machine.netns, "rule"), rules);

    let mut are_lost = || a.machine.run(|| [a.network.has_lost_rules(), services.has_lost_rules()]);
    assert_eq!(are_lost(), [false; 2]);
    for node in [&a, &b] {
        nft(&node.machine.netns, "flush ruleset\n");
    }
    assert_eq!(are_lost(), [true; 2]);
    for (what, connection, _) in &open {
        for mut end in [&connection.client, &connection.server] {
            end.write_all(MARKER).expect(what);
        }
    }
    both_ways(&a, "without nftables");
    drop(open);
    a.repair();
    b.repair();
    both_ways(&a, "after a repair");

    a.machine.run(|| device::remove(BRIDGE)).expect("removed");
    nft(&a.machine.netns, "flush ruleset\n");
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "without the device and without nftables");
    a.repair();
    both_ways(&a, "with a new device");

    a.network.close();
    a.machine.run(|| remove_from_machine(BRIDGE)).expect("an empty kernel");
    assert_eq!(ip(&a.machine.netns, "rule").lines().count(), 3);
    assert!(!ip(&a.machine.netns, "route show table all").contains("proto 109"));
    a.reopen();
    both_ways(&a, "after a boot");

    let file = a.machine.dir().join(VIEW_FILE);
    let copy = file.with_added_extension("copy");
    std::fs::remove_file(&file).and_then(|()| std::fs::remove_file(&copy)).expect("removed");
    a.reopen();
    both_ways(&a, "after a restart without the file");

    a.network.close();
    a.machine.run(|| remove_from_machine(BRIDGE)).expect("an empty kernel");
    std::fs::write(&file, "").and_then(|()| std::fs::write(&copy, "")).expect("damaged");
    a.reopen();
    a.serve(&[b.pod_ip, b.address()]);
    send_everywhere(&a, &b);
    for (from, target) in [(&a.pod, cluster_ip), (&client, node_port), (&a.machine.netns, node_port)] {
        // The send fails if a rule drops a locally generated packet.
        let _ = inside(from, || UdpSocket::bind((ANY, 0))).expect("bind").send_to(MARKER, target);
    }
    capture.assert_clean(&a, "after a boot with a damaged file");
    a.push_nodes(Stage::On, &[&a, &b]);
    both_ways(&a, "when an API server has answered");

    a.push_nodes(Stage::On, &[]);
    nft(&a.machine.netns, "flush ruleset\n");
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "after the removal of the other node");
}

#[test]
fn packets_for_a_virtual_ip_are_encrypted_for_its_owner() {
    let mut internet = Internet::new();
    let [a, b, c] = [1, 2, 3].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let all = [&a, &b, &c];
    let capture = Capture::start(&internet);

    // The internet routes this address to `b`'s network, so an unencrypted packet would show in the capture.
    let address = Ipv4Addr::new(198, 18, 2, 200);
    let set_owner = |holder: &str| {
        all.iter().for_each(|node| node.network.set_virtual_ips([(address, holder.to_owned())].into()));
        push_nodes_to_all(Stage::On, &all);
    };

    for holder in [&b, &c, &a, &b] {
        ip(&holder.machine.netns, &format!("addr add {address}/32 dev eth0"));
        set_owner(&holder.peer.name);
        for node in all {
            let connection = Connection::open(&node.pod, address, &holder.machine.netns);
            connection.round_trip(MARKER, &format!("from {} to {}", node.peer.name, holder.peer.name));
            assert_eq!(connection.sender(), node.pod_ip);
        }

        ip(&holder.machine.netns, &format!("addr del {address}/32 dev eth0"));
        all.iter().for_each(|node| send(&node.pod, ANY, address, MARKER));
        capture.assert_clean(&a, &format!("while and after {} holds the address", holder.peer.name));
    }

    set_owner("");
    nft(&a.machine.netns, "flush ruleset\n");
    send(&a.pod, ANY, address, MARKER);
    capture.assert_clean(&a, "without a holder and without nftables");
}

/// Asserts that the packets of `forge` do not reach the socket. The packet of `control` follows them on the same route,
/// and must be the first that arrives.
#[track_caller]
pub(super) fn assert_dropped(socket: &UdpSocket, forge: impl Fn(), control: impl Fn()) {
    forge();
    control();
    let mut data = [0; 64];
    let (length, sender) = uninterrupted(|| socket.recv_from(&mut data)).expect("the control");
    assert_eq!(String::from_utf8_lossy(&data[..length]), "control", "from {sender}");
}

#[test]
fn unencrypted_and_forged_packets_reach_no_pod() {
    let mut internet = Internet::new();
    let [a, b, c] = [1, 2, 3].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let client = a.client();
    let stranger = Ipv4Addr::new(172, 16, 0, 2);
    let mapping = crate::PortMapping {
        protocol: crate::Protocol::Udp,
        host_ip: None,
        host_port: 8080,
        port: 8080,
        is_requested: false,
    };
    a.machine.run(|| a.network.change_ports("pod", &[mapping])).expect("a hostPort");
    ip(&client, &format!("addr add {}/32 dev eth0", b.pod_ip));
    let forge = |data: &[u8]| {
        send(&client, stranger, a.pod_ip, data);
        send(&client, b.pod_ip, a.pod_ip, data);
        send(&client, b.pod_ip, a.address(), data);
    };
    // The client learns the node's MAC address, and stage `Sending`, which still accepts plaintext, shows that the
    // forged packets can arrive.
    push_nodes_to_all(Stage::Sending, &[&a, &b, &c]);
    let socket = inside(&a.pod, || UdpSocket::bind((ANY, BACKEND_PORT))).expect("bind");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    forge(b"plain");
    (0..3).for_each(|_| assert_eq!(uninterrupted(|| socket.recv(&mut [0; 64])).expect("an unencrypted packet"), 5));
    push_nodes_to_all(Stage::On, &[&a, &b, &c]);
    assert!(!ip(&a.machine.netns, "link").contains(&format!("{BRIDGE}-t")), "the tunnel is gone");
    assert_dropped(&socket, || forge(b"forged"), || send(&client, stranger, a.address(), b"control"));

    // Node c has no firewall rules to stop it, and spoofs the address of b's pod.
    Connection::open(&c.pod, a.pod_ip, &a.pod).round_trip(MARKER, "a pod of c");
    nft(&c.machine.netns, "flush ruleset\n");
    ip(&c.machine.netns, &format!("addr add {}/32 dev lo", b.pod_ip));
    let forge = || send(&c.machine.netns, b.pod_ip, a.pod_ip, b"forged");
    assert_dropped(&socket, forge, || send(&c.pod, ANY, a.pod_ip, b"control"));

    // The machine of b is an ordinary client of the hostPort, and gets its reply on the route that the request took.
    let requester = b.machine.run(|| UdpSocket::bind((ANY, 0))).expect("bind");
    requester.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let capture = Capture::start(&internet);
    requester.send_to(b"question", (a.address(), BACKEND_PORT)).expect("sent");
    let (_, sender) = uninterrupted(|| socket.recv_from(&mut [0; 64])).expect("the question");
    socket.send_to(MARKER, sender).expect("sent");
    uninterrupted(|| requester.recv(&mut [0; 64])).expect("the response");
    assert!(!capture.leaks(&a).is_empty());
}

/// The relay node has ufw's default firewall policies.
#[test]
fn a_node_without_ipv4_reaches_a_node_behind_one_to_one_nat_by_a_relay() {
    let mut internet = Internet::new();
    let mut relay = Node::new(&mut internet, 1, Uplink::Public);
    let cloud = Node::new(&mut internet, 2, Uplink::OneToOneNat);
    let modern = Node::new(&mut internet, 3, Uplink::Ipv6Only);
    relay.peer.is_relay = true;
    let all = [&relay, &cloud, &modern];
    for node in [&relay, &modern] {
        let lost = node.try_push_nodes(Stage::Off, &all).expect_err("an unencrypted network has no IPv6");
        assert!(lost.contains("a node with an IPv6 address needs an encrypted network"), "{lost}");
    }
    for rule in ["-P FORWARD DROP", "-P INPUT DROP", "-A INPUT -p udp --dport 7657 -j ACCEPT"] {
        let words: Vec<&str> = rule.split(' ').collect();
        relay.machine.run(|| crate::programs::run("iptables", &words, "")).expect("iptables");
    }
    all.iter().for_each(|node| node.filter_reverse_paths_loosely());
    let capture = Capture::start(&internet);
    push_nodes_to_all(Stage::On, &all);
    for node in [&cloud, &modern] {
        wait_until("a relayed path", || {
            let paths = node.network.encryption().paths;
            matches!(&paths[..], [only] if only.relay == "n1" && only.state() == State::Works)
        });
        assert_eq!(node.network.reachability(), Reachability::Complete);
    }
    let data = MARKER.repeat(3_000);
    cloud.serve(&[modern.pod_ip]);
    modern.serve(&[cloud.address()]);
    let node_port = SocketAddrV4::new(cloud.address(), 30_001);
    let cluster_ip = SocketAddrV4::new([10, 43, 0, 1].into(), 80);
    for (what, connection) in [
        ("pod to pod", Connection::open(&modern.pod, cloud.pod_ip, &cloud.pod)),
        ("to the public address", Connection::open(&modern.pod, cloud.address(), &cloud.machine.netns)),
        ("to a node port there", Connection::open_from(&modern.pod, ANY, node_port, &modern.pod)),
        (
            "the machine to a Service",
            Connection::open_from(&modern.machine.netns, ANY, cluster_ip, &cloud.machine.netns),
        ),
    ] {
        connection.round_trip(&data, what);
    }
    echo_by_udp(&[(&modern.pod, cluster_ip)], &cloud.machine.netns);
    capture.assert_clean(&relay, "through a relay");

    for node in [&relay, &cloud] {
        nft(&node.machine.netns, "flush ruleset\n");
    }
    send(&modern.pod, ANY, cloud.address(), MARKER);
    send(&cloud.machine.netns, cloud.config.pod_cidr.gateway(), modern.pod_ip, MARKER);
    Connection::open(&modern.pod, cloud.pod_ip, &cloud.pod).round_trip(MARKER, "without nftables");
    capture.assert_clean(&relay, "without nftables");
}

#[test]
fn a_node_that_cannot_encrypt_says_why_and_sends_nothing() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    push_nodes_to_all(Stage::Off, &[&a, &b]);
    a.serve(&[b.pod_ip]);
    let other_program = a.machine.run(|| UdpSocket::bind((ANY, a.config.wireguard_port))).expect("the port");
    let capture = Capture::start(&internet);
    a.try_push_nodes(Stage::On, &[&a, &b]).expect("no error of the routes");
    let report = a.network.encryption();
    assert_eq!((report.wanted, report.stage), (Stage::On, Stage::Off));
    assert!(report.problem.is_some_and(|problem| problem.contains("UDP port 7657")));
    assert!(matches!(a.network.reachability(), Reachability::Broken { why, .. } if why.contains("cannot encrypt")));
    send_everywhere(&a, &b);
    capture.assert_clean(&a, "without a device");

    drop(other_program);
    b.push_nodes(Stage::On, &[&a, &b]);
    a.repair();
    assert!(a.machine.run(|| Device::find(BRIDGE)).expect("the links").is_some());
    Connection::open(&a.pod, b.pod_ip, &b.pod).round_trip(MARKER, "when the port is free");
    capture.assert_clean(&a, "when the port is free");

    let mapping = crate::PortMapping {
        protocol: crate::Protocol::Udp,
        host_ip: None,
        host_port: 7657,
        port: 80,
        is_requested: false,
    };
    assert!(a.network.takes_wireguard_port(&mapping));
    a.machine.run(|| a.network.change_ports("pod", &[mapping]).and(a.network.restore_routes())).expect("a hostPort");
    assert!(a.network.encryption().problem.is_some_and(|problem| problem.contains("7657 as its hostPort")));
}

#[test]
fn pods_reach_the_api_by_the_same_route_as_their_agent() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    a.filter_reverse_paths_loosely();
    a.serve(&[]);
    a.push_nodes(Stage::On, &[&a, &b]);

    let service = "10.43.0.1:443".parse().expect("a port");
    let server = SocketAddrV4::new(b.address(), BACKEND_PORT);
    let call = |is_used_by_agent| {
        a.machine.run(|| a.network.set_api(Some(ApiForward { service, server, is_used_by_agent }))).expect("rules");
        [&a.pod, &a.machine.netns].map(|from| Connection::open_from(from, ANY, service, &b.machine.netns))
    };

    // The API server's machine has no WireGuard device yet.
    let plain = call(true);
    b.push_nodes(Stage::On, &[&a, &b]);
    let encrypted = call(false);
    assert_eq!([plain[0].sender(), encrypted[0].sender()], [a.address(), a.config.pod_cidr.gateway()]);

    call(true);
    plain.iter().chain(&encrypted).for_each(|connection| connection.round_trip(MARKER, "each call keeps its way"));
}
