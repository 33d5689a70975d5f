//! Tests changes to a running node: its pod CIDR, its path MTUs, and its *stage* in enabling WireGuard encryption
//! (`Off`, `Prepared`, `Sending` or `On`).

use super::*;

/// The links, routes and rules of a machine, without the numbers that differ between equal states.
fn kernel_state(node: &Node) -> String {
    let netns = &node.machine.netns;
    let routes = ip(netns, "route show table all").lines().filter(|line| !line.contains(':')).collect::<String>();
    let links = ip(netns, "link").lines().filter_map(|line| line.split(": ").nth(1)).collect::<String>();
    [routes, links, ip(netns, "rule"), nft(netns, "list ruleset\n")].join("\n")
}

#[test]
fn open_connections_survive_enabling_and_disabling_encryption() {
    use Stage::{Off, On, Prepared, Sending};
    let mut internet = Internet::new();
    let a = Node::new(&mut internet, 1, Uplink::Public);
    let b = Node::new(&mut internet, 2, Uplink::OneToOneNat);
    let cloud = "chain forward { type filter hook forward priority 0; ip saddr 10.42.0.0/16 drop; }";
    nft(&internet.netns, &format!("table ip cloud {{ {cloud}; }}\n"));

    // A strict reverse path filter does no harm in an unencrypted network.
    a.machine.run(|| std::fs::write("/proc/sys/net/ipv4/conf/eth0/rp_filter", "1")).expect("a parameter");
    a.serve(&[b.pod_ip, b.address()]);
    let client = a.client();
    let data = vec![7; 20_000];
    let node_port = |port| SocketAddrV4::new([172, 16, 0, 1].into(), port);
    let any = Ipv4Addr::UNSPECIFIED;
    let mut open = Vec::new();
    push_nodes_to_all(Off, &[&a, &b]);

    for stage in [Prepared, Sending, On, Sending, Prepared, Off] {
        if matches!(a.network.encryption().stage, Off | On) {
            let cluster_ip = SocketAddrV4::new([10, 43, 0, 2].into(), 80);
            open.extend([
                Connection::open(&a.pod, b.pod_ip, &b.pod),
                Connection::open(&a.pod, b.address(), &b.machine.netns),
                Connection::open(&b.pod, a.address(), &a.machine.netns),
                Connection::open_from(&client, any, node_port(30_001), &b.pod),
                Connection::open_from(&client, any, node_port(30_002), &b.machine.netns),
                Connection::open_from(&a.machine.netns, any, cluster_ip, &b.machine.netns),
            ]);
        }

        for node in [&a, &b] {
            node.push_nodes(stage, &[&a, &b]);
            for (number, connection) in open.iter().enumerate() {
                connection.round_trip(&data, &format!("connection {number}, {} in {stage:?}", node.peer.name));
            }
        }
    }

    // A new connection is unencrypted and has the node's address, although the WireGuard device is kept for existing
    // connections.
    assert_ne!(a.network.encryption().implementation, "");
    assert_eq!(Connection::open(&a.pod, b.address(), &b.machine.netns).sender(), a.address());
}

#[test]
fn a_copy_of_a_node_has_no_device_and_leaks_nothing_until_it_is_accepted() {
    let mut internet = Internet::new();
    let [mut copy, other] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    push_nodes_to_all(Stage::On, &[&copy, &other]);
    let capture = Capture::start(&internet);
    copy.machine.run(|| copy.network.set_duplicate(true)).expect("no error");

    for when in ["after the rejection", "after a restart"] {
        copy.machine.run(|| copy.network.repair()).expect("a repair");
        assert!(!ip(&copy.machine.netns, "link").contains("mpw"), "{when}");
        assert!(copy.network.encryption().problem.is_some_and(|problem| problem.contains("--name")), "{when}");

        for target in [other.pod_ip, other.address()] {
            send(&copy.pod, Ipv4Addr::UNSPECIFIED, target, MARKER);
        }
        capture.assert_clean(&copy, when);
        copy.reopen();
    }

    copy.machine.run(|| copy.network.set_duplicate(false)).expect("no error");
    assert_eq!(copy.network.encryption().problem, None);
    Connection::open(&copy.pod, other.pod_ip, &other.pod).round_trip(MARKER, "after the acceptance");
}

#[test]
fn a_node_that_has_never_sent_leaves_nothing_in_the_stage_off() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    a.push_nodes(Stage::Off, &[&a, &b]);
    let plain = kernel_state(&a);
    let file = a.machine.dir().join(VIEW_FILE);
    assert!(!plain.contains("mpw") && !file.exists() && a.network.own_ports().0 == [7659], "{plain}");

    a.push_nodes(Stage::Prepared, &[&a, &b]);
    assert!(kernel_state(&a).contains("mpw") && file.exists() && a.network.own_ports().0 == [7657, 7659]);
    a.push_nodes(Stage::Off, &[&a, &b]);
    assert_eq!(kernel_state(&a), plain);
    assert!(!file.exists());
}

#[test]
fn a_failing_disk_does_not_block_safe_stage_changes() {
    let mut internet = Internet::new();
    let [a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    let file = a.machine.dir().join(VIEW_FILE);
    a.push_nodes(Stage::Prepared, &[&a, &b]);
    std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).expect("a directory in its place");
    a.push_nodes(Stage::Off, &[&a, &b]);
    a.try_push_nodes(Stage::Sending, &[&a, &b]).expect("routes");
    assert!(a.network.encryption().problem.is_some_and(|problem| problem.contains(VIEW_FILE)));

    std::fs::remove_dir(&file).expect("removed");
    a.push_nodes(Stage::Sending, &[&a, &b]);
    std::fs::create_dir(file.with_added_extension("tmp")).expect("no room for a draft");
    a.push_nodes(Stage::On, &[&a, &b]);
}

/// Each change of a link, an address, a route or a rule makes the agent update its routes again.
#[test]
fn a_redundant_update_changes_nothing() {
    let mut internet = Internet::new();
    let a = Node::new(&mut internet, 1, Uplink::OneToOneNat);
    let b = Node::new(&mut internet, 2, Uplink::Public);
    for stage in [Stage::Prepared, Stage::Sending, Stage::On, Stage::Off] {
        a.push_nodes(stage, &[&a, &b]);
        // The netlink multicast groups for IPv4 addresses, routes and rules.
        let listen = || -> nix::Result<OwnedFd> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let events = socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
            socket::bind(events.as_raw_fd(), &socket::NetlinkAddr::new(0, 0x10 | 0x40 | 0x80)).map(|()| events)
        };
        let events = a.machine.run(listen).expect("a netlink socket");
        std::fs::write(a.machine.dir().join(NodeKey::FILE), "").expect("a damaged key");
        a.repair();
        assert_eq!(a.network.encryption().key, Some(a.peer.key));
        assert!(socket::recv(events.as_raw_fd(), &mut [0; 64], MsgFlags::empty()).is_err(), "{stage:?}");
    }
}

#[test]
fn a_node_with_a_new_pod_cidr_stays_encrypted() {
    let mut internet = Internet::new();
    let [mut a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    push_nodes_to_all(Stage::On, &[&a, &b]);
    a.machine.run(|| a.network.reconcile(Default::default)).expect("no pod");
    (a.config.pod_cidr, a.peer.pod_cidr) = (range("10.42.9.0/24"), range("10.42.9.0/24"));
    a.reopen();
    b.push_nodes(Stage::On, &[&a, &b]);
    assert_eq!(Connection::open(&a.pod, b.address(), &b.machine.netns).sender(), a.pod_ip);

    wait_until("the path works", || a.network.reachability() == Reachability::Complete);
    assert!(!a.network.needs_update(), "an ordinary path changes no route");
    let state = kernel_state(&a);
    assert!(!state.contains("10.42.1.") && !state.contains("250.42.1."), "{state}");
}

#[test]
fn two_agents_of_one_machine_reach_each_other_and_keep_their_own_rules() {
    let mut internet = Internet::new();
    let a = Node::new(&mut internet, 1, Uplink::Public);
    let dir = tempfile::tempdir().expect("a directory");
    let config = NetConfig {
        bridge: "mptest1".to_owned(),
        pod_cidr: range("10.42.2.0/24"),
        data_dir: dir.path().to_owned(),
        wireguard_port: 7658,
        stage: Some(Stage::On),
        ..a.config.clone()
    };
    let sibling = OtherNode { name: "n2".to_owned(), pod_cidr: config.pod_cidr, address: a.peer.address };
    let second = a.machine.run(|| Network::open(config)).expect("a network");
    let pod = netns();

    // The test removes the second device before its assertions, because wireguard-go would outlive a failure.
    let outcome = thread::scope(|scope| {
        let talk = || {
            let pod_ip = second.attach("other-pod", &pod, &[]).expect("a pod").ip;
            a.network.set_nodes(Some(Stage::On), &[sibling], &[]).expect("routes");
            Connection::open(&a.pod, pod_ip, &pod).round_trip(MARKER, "to the other agent's pod");
            kernel_state(&a)
        };
        scope.spawn(|| a.machine.run(talk)).join()
    });

    drop(second);
    a.machine.run(|| crate::remove_from_machine("mptest1")).expect("removed");
    assert_eq!(outcome.expect("the pods talk").matches("1093:").count(), 2);
    assert_eq!(ip(&a.machine.netns, "rule").matches("1093:").count(), 1);
}

#[test]
fn a_low_mtu_path_that_drops_fragments_carries_large_responses() {
    let mut internet = Internet::new();
    let [mut a, b] = [1, 2].map(|number| Node::new(&mut internet, number, Uplink::Public));
    internet.narrow(&b.machine, 1_400);
    let route = |node: &Node| ip(&node.machine.netns, "route show 10.42.2.0/24");
    let data = vec![7; 300_000];
    // The VXLAN tunnel adds 36 bytes, and WireGuard 60 to a packet that it has padded to a multiple of 16.
    for (stage, mtu) in [(Stage::Off, 1_364), (Stage::On, 1_328)] {
        push_nodes_to_all(stage, &[&a, &b]);
        thread::scope(|scope| {
            for node in [&a, &b] {
                let is_found = || {
                    node.network.probe_nodes().expect("probes");
                    let paths = node.network.encryption().paths;
                    let is_found = matches!(&paths[..], [only] if only.mtu == mtu && only.state() == State::Works);
                    let is_due = stage == Stage::Off || node.network.needs_update();
                    is_found && is_due && node.network.restore_routes().is_ok() && !node.network.needs_update()
                };
                scope.spawn(move || node.machine.run(|| wait_until("the MTU is found", is_found)));
            }
        });
        Connection::open(&a.pod, b.pod_ip, &b.pod).round_trip(&data, "pod to pod");
        a.reopen();
        a.push_nodes(stage, &[&a, &b]);
        assert!(route(&a).contains(&format!("mtu {mtu}")), "after a restart: {}", route(&a));
    }
    Connection::open(&a.pod, b.address(), &b.machine.netns).round_trip(&data, "to the node's address");

    a.config.path_mtu = Some(1_300);
    a.reopen();
    a.push_nodes(Stage::Sending, &[&a, &b]);
    let links = ip(&a.machine.netns, "link");
    assert!(links.contains("mtu 1220") && links.contains("mtu 1264"), "{links}");
}
