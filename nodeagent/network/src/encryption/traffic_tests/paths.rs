//! Tests of the paths between real WireGuard devices: through NAT and relay nodes, over IPv6, and on a network with a
//! small MTU.

use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::{Duration, Instant};

use minipod_proto::v1::node_path::State;

use super::{Capture, MARKER, Node, inside, push_nodes_to_all};
use crate::echo::answered_sizes;
use crate::encryption::device::Device;
use crate::encryption::testing::{Internet, Uplink, ip, nft, round_trip};
use crate::encryption::{NodeKey, Stage};
use crate::path_mtu::SMALL_BYTES;
use crate::tests::{BRIDGE, wait_until};

/// The guaranteed recovery time after a relay has stopped or a node behind NAT has got a new address.
const RECOVERY: Duration = Duration::from_secs(30);

fn relay(internet: &mut Internet, number: u8) -> Node {
    let mut node = Node::new(internet, number, Uplink::Public);
    node.peer.is_relay = true;
    node
}

/// A node in a home network, whose public address only a relay can observe.
fn home(internet: &mut Internet, number: u8, uplink: Uplink) -> Node {
    let mut node = Node::new(internet, number, uplink);
    let address = node.machine.address;
    (node.peer.address, node.config.node_ip, node.peer.is_behind_nat) = (Some(address), Some(address), true);
    node.peer.endpoints = vec![SocketAddr::new(address, node.config.wireguard_port)];
    node.network.set_node_ip(Some(address));
    node.network.set_behind_nat(true);
    node
}

/// Makes the node use wireguard-go. If the kernel has WireGuard, the test then mixes both implementations.
fn use_wireguard_go(node: &Node) {
    let key = NodeKey::load_or_create(node.machine.dir()).expect("a key");
    node.machine.run(|| Device::ensure_wireguard_go(&key, node.config.wireguard_port, BRIDGE)).expect("a device");
}

/// Connects two machines by an additional link. Its addresses are their last endpoints.
fn share_a_link(nodes: [&mut Node; 2]) {
    let netns_path = format!("/proc/{}/fd/{}", std::process::id(), nodes[1].machine.netns.as_fd().as_raw_fd());
    ip(&nodes[0].machine.netns, &format!("link add eth1 type veth peer name eth1 netns {netns_path}"));
    for (host, node) in (1..).zip(nodes) {
        ip(&node.machine.netns, &format!("link set eth1 up\naddr add 172.16.0.{host}/24 dev eth1"));
        node.peer.endpoints.push(SocketAddr::from(([172, 16, 0, host], node.config.wireguard_port)));
    }
}

/// Waits until both ends report a working path with this relay and MTU. An empty name and 0 stand for none.
fn wait_for_path(one: &Node, other: &Node, relay: &str, mtu: i32) {
    for (from, to) in [(one, other), (other, one)] {
        wait_until(&format!("{} reaches {} by {relay:?} with the MTU {mtu}", from.peer.name, to.peer.name), || {
            let path = from.network.encryption().paths.into_iter().find(|path| path.node == to.peer.name);
            let found = path.as_ref().map_or((State::Works, "", 0), |path| (path.state(), &path.relay, path.mtu));
            found == (State::Works, relay, mtu)
        });
    }
}

/// Sends many full-size packets between the pods, in both directions.
fn exchange(one: &Node, other: &Node) {
    assert_eq!(round_trip(&one.pod, &other.pod, other.pod_ip, &[7; 100_000]), one.pod_ip);
}

fn expect_recovery(one: &Node, other: &Node, start: Instant) {
    let echo = [(other.pod_ip, vec![SMALL_BYTES])].into();
    while inside(&one.pod, || answered_sizes(one.pod_ip, &echo)).expect("an echo").is_empty() {
        assert!(start.elapsed() < RECOVERY, "{} does not reach {}", one.peer.name, other.peer.name);
    }
    exchange(one, other);
}

#[test]
fn each_pair_gets_its_best_path_and_carries_data() {
    let mut internet = Internet::new();
    let hub = relay(&mut internet, 1);
    let [first_home, second_home] = [2, 3].map(|number| home(&mut internet, number, Uplink::NatThatKeepsPorts));
    let [mut strict_home, mut housemate] = [4, 5].map(|number| home(&mut internet, number, Uplink::NatWithRandomPorts));
    share_a_link([&mut strict_home, &mut housemate]);
    let ipv6 = Node::new(&mut internet, 6, Uplink::Ipv6Only);
    let cloud = Node::new(&mut internet, 7, Uplink::OneToOneNat);
    internet.narrow(&cloud.machine, 1_280);
    let wall = "chain forward { type filter hook forward priority 0; iifname site2 oifname site3 drop; }";
    nft(&internet.netns, &format!("table ip wall {{\n{wall}\n}}\n"));
    let all = [&hub, &first_home, &second_home, &strict_home, &housemate, &ipv6, &cloud];
    use_wireguard_go(&second_home);
    push_nodes_to_all(Stage::On, &all);

    wait_for_path(&first_home, &second_home, "n1", 0);
    exchange(&first_home, &second_home);
    nft(&internet.netns, "delete table ip wall\n");
    // WireGuard adds 60 bytes over IPv4, and pads a packet to a multiple of 16.
    let narrow = 1_216;
    for (one, other, relay, mtu) in [
        (&hub, &strict_home, "", 0),
        (&hub, &ipv6, "", 0),
        (&strict_home, &housemate, "", 0),
        (&ipv6, &first_home, "n1", 0),
        (&hub, &cloud, "", narrow),
        (&ipv6, &cloud, "n1", narrow),
        (&first_home, &second_home, "", 0),
        (&first_home, &strict_home, "n1", 0),
    ] {
        wait_for_path(one, other, relay, mtu);
        // The agent does this when a path has changed.
        for node in [one, other] {
            node.machine.run(|| node.network.restore_routes()).expect("routes");
        }
        exchange(one, other);
    }
    internet.cut_off(&hub.machine);
    exchange(&first_home, &second_home);
}

/// The other tests also run on such a kernel, but would pass if the nodes fell back to wireguard-go.
#[test]
#[ignore = "needs a kernel with WireGuard: cargo xtask vm-test --wireguard"]
fn two_nodes_and_their_relay_use_the_kernels_wireguard() {
    let mut internet = Internet::new();
    let hub = relay(&mut internet, 1);
    let [first_home, second_home] = [2, 3].map(|number| home(&mut internet, number, Uplink::NatWithRandomPorts));
    let all = [&hub, &first_home, &second_home];
    let capture = Capture::start(&internet);
    push_nodes_to_all(Stage::On, &all);
    wait_for_path(&first_home, &second_home, "n1", 0);

    let device_of = |node: &Node| node.machine.run(|| Device::find(BRIDGE)).expect("the links").expect("a device");
    for node in all {
        assert_eq!(device_of(node).implementation().as_str(), "kernel", "{}", node.peer.name);
    }

    let data = MARKER.repeat(5_000);
    for (from, to) in [(&first_home, &second_home), (&second_home, &first_home)] {
        assert_eq!(round_trip(&from.pod, &to.pod, to.pod_ip, &data), from.pod_ip);
    }
    capture.assert_clean(&hub, "between the homes");

    let homes = device_of(&hub).peers().expect("the peers");
    assert_eq!(homes.len(), 2);
    for peer in homes {
        assert!(peer.rx_bytes.min(peer.tx_bytes) > data.len() as u64, "the data has bypassed the relay: {peer:?}");
    }
}

#[test]
fn a_relayed_path_survives_agent_relay_and_nat_address_changes() {
    let mut internet = Internet::new();
    let [first_relay, second_relay] = [1, 2].map(|number| relay(&mut internet, number));
    let mut strict_home = home(&mut internet, 3, Uplink::NatWithRandomPorts);
    let mut other_home = home(&mut internet, 4, Uplink::NatThatKeepsPorts);
    // The second relay joins later, so that the first one is certain to be chosen.
    push_nodes_to_all(Stage::On, &[&first_relay, &strict_home, &other_home]);
    wait_for_path(&strict_home, &other_home, "n1", 0);
    push_nodes_to_all(Stage::On, &[&first_relay, &second_relay, &strict_home, &other_home]);

    strict_home.network.close();
    exchange(&strict_home, &other_home);
    strict_home.reopen();
    let paths = strict_home.network.encryption().paths;
    assert!(paths.iter().any(|path| path.node == "n4" && path.relay == "n1"), "{paths:?}");

    internet.cut_off(&first_relay.machine);
    expect_recovery(&strict_home, &other_home, Instant::now());
    wait_for_path(&strict_home, &other_home, "n2", 0);

    other_home.machine.renumber();
    let start = Instant::now();
    expect_recovery(&second_relay, &other_home, start);
    expect_recovery(&strict_home, &other_home, start);

    let keepalives = || {
        let device = other_home.machine.run(|| Device::find(BRIDGE)).expect("the links").expect("a device");
        device.peers().expect("the peers").iter().filter(|peer| peer.keepalive_s != 0).count()
    };
    assert_eq!(keepalives(), 2, "one for each relay");
    other_home.push_nodes(Stage::Off, &[&other_home]);
    assert_eq!(keepalives(), 0, "the device is frozen");
}
