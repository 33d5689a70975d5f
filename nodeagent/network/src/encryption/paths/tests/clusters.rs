//! Tests WireGuard path selection (direct or through a relay node) on simulated clusters in virtual time. Node agents
//! probe paths with ICMP echoes, and negotiate them with UDP messages called *hellos*. Each loop over seeds varies the
//! timing and order of the same events.

use std::time::Duration;

use crate::encryption::paths::PathState;
use crate::encryption::paths::simulation::Cluster;
use crate::encryption::paths::tests::{DEVICE_MTU, peer};
use crate::encryption::testing::Uplink::{self, Ipv6Only, NatThatKeepsPorts, NatWithRandomPorts, OneToOneNat, Public};

/// Nodes 0 and 1 are relays, and nodes 2 and 3 need one.
const RELAYED: [Uplink; 4] = [Public, Public, NatWithRandomPorts, NatThatKeepsPorts];

/// Whether two nodes can have a direct path.
fn can_be_direct(one: Uplink, other: Uplink) -> bool {
    [(one, other), (other, one)].into_iter().all(|pair| match pair {
        (Ipv6Only, other) => matches!(other, Public | Ipv6Only),
        (NatWithRandomPorts, other) => !matches!(other, NatWithRandomPorts | NatThatKeepsPorts),
        _ => true,
    })
}

/// Whether all paths work, and each is direct if and only if it can be.
fn is_best(cluster: &Cluster) -> bool {
    let is_possible = |from: usize, to: usize| can_be_direct(cluster.nodes[from].uplink, cluster.nodes[to].uplink);
    cluster.has_converged()
        && cluster.pairs().all(|(from, to)| cluster.relay(from, to).is_none() == is_possible(from, to))
}

/// A cluster with the best paths, after an idle time. For odd seeds, its pods send all the time.
fn settled(seed: u64, uplinks: &[Uplink], relays: &[usize]) -> Cluster {
    let mut cluster = Cluster::new(seed, uplinks, relays);
    cluster.expect_within(20, "the first paths", is_best);
    cluster.has_traffic = seed % 2 == 1;
    let seconds = cluster.random.u64(20..60);
    cluster.run(seconds);
    cluster
}

fn sent_packets(cluster: &mut Cluster, seconds: u64) -> usize {
    cluster.nodes.iter_mut().for_each(|node| (node.sent_packets, node.polls) = (0, 0));
    cluster.run(seconds);
    cluster.nodes.iter().map(|node| node.sent_packets).sum()
}

#[test]
fn each_kind_of_pair_finds_its_best_path() {
    let kinds = [Public, Ipv6Only, OneToOneNat, NatThatKeepsPorts, NatWithRandomPorts];
    for (leader, follower) in kinds.into_iter().flat_map(|leader| kinds.map(|follower| (leader, follower))) {
        let mut cluster = Cluster::new(1, &[leader, Public, follower], &[1]);
        let what = format!("{leader:?} and {follower:?}");
        cluster.expect_within(7, &what, |_| true);
        cluster.expect_within(10, &what, is_best);
        cluster.run(200);
        assert!(is_best(&cluster), "{what}");
        cluster.expect_within(1, &what, is_best);
    }
}

/// On an unencrypted network, two nodes exchange four probe packets every 30 s.
#[test]
fn an_idle_public_pair_sends_less_than_on_an_unencrypted_network() {
    for mtu in [DEVICE_MTU, 1_200] {
        let mut cluster = Cluster::new(1, &[Public, Public], &[0]);
        cluster.nodes[0].mtu = mtu;
        cluster.run(100);
        let sent = sent_packets(&mut cluster, 1_200);
        assert!(sent <= 100 && cluster.nodes[0].polls <= 20, "{sent} packets, {} looks", cluster.nodes[0].polls);
    }
}

#[test]
fn only_a_node_behind_nat_sends_keep_alives() {
    let cluster = settled(0, &RELAYED, &[0]);
    let keepalives = |node: usize| cluster.nodes[node].device.peers().iter().map(|peer| peer.keepalive_s).collect();
    assert_eq!([0, 1, 2].map::<_, Vec<u16>>(keepalives), [[0, 0, 0], [0, 0, 0], [10, 25, 0]]);
}

#[test]
fn a_peer_that_is_down_costs_little_and_is_noticed_when_it_returns() {
    let mut cluster = settled(0, &[Public; 5], &[0, 1]);
    let idle = sent_packets(&mut cluster, 600);
    (cluster.nodes[3].is_down, cluster.nodes[3].agent) = (true, None);
    cluster.run(600);
    assert!([0, 1, 2, 4].iter().all(|node| cluster.path(*node, 3) == Some((PathState::Broken, None))));

    let more = sent_packets(&mut cluster, 600).saturating_sub(idle);
    // Most of these are the handshakes that WireGuard repeats.
    assert!(more / 4 < 600 / 5, "each node sends {} more packets in 600 s", more / 4);

    cluster.reboot(3);
    cluster.run(10);
    assert!(is_best(&cluster));
}

#[test]
fn a_relay_is_replaced() {
    type Event = fn(&mut Cluster);
    let events: [(&str, u64, Event); 4] = [
        ("ends", 12, |cluster| cluster.nodes[0].is_down = true),
        ("forwards only hellos", 15, |cluster| cluster.nodes[0].forwards = false),
        ("loses its permission", 5, |cluster| cluster.nodes[0].peer.is_relay = false),
        ("is removed", 5, |cluster| cluster.nodes[0].is_removed = true),
    ];

    for (seed, (what, seconds, event)) in (0..4).flat_map(|seed| events.map(|event| (seed, event))) {
        let mut cluster = settled(seed, &RELAYED, &[0, 1]);
        assert_eq!(cluster.relay(2, 3), Some(0), "the first by name");
        event(&mut cluster);
        cluster.push_nodes_to_all();
        cluster.expect_within(seconds, what, |cluster| cluster.relay(2, 3) == Some(1) && cluster.has_converged());
    }
}

#[test]
fn relays_that_forward_only_hellos_are_tried_seldom() {
    let mut cluster = settled(0, &RELAYED, &[0, 1]);
    let idle = sent_packets(&mut cluster, 300);
    cluster.nodes[..2].iter_mut().for_each(|relay| relay.forwards = false);
    cluster.run(300);
    assert_eq!([cluster.path(2, 3), cluster.path(3, 2)], [Some((PathState::Broken, None)); 2]);
    let sent = sent_packets(&mut cluster, 300);
    assert!(sent < idle, "{sent} packets, and {idle} on a path that works");
}

#[test]
fn a_node_behind_nat_is_reached_again_after_an_address_change() {
    let uplinks = [NatThatKeepsPorts, Public, Public, NatThatKeepsPorts, NatWithRandomPorts];
    for (seed, home) in (0..4).flat_map(|seed| [(seed, 0), (seed, 3), (seed, 4)]) {
        let mut cluster = settled(seed, &uplinks, &[1]);
        cluster.renumber(home);
        cluster.expect_within(15, &format!("traffic of {home}, seed {seed}"), |_| true);
        cluster.expect_within(45, &format!("direct paths of {home}, seed {seed}"), is_best);
    }
}

#[test]
fn a_node_behind_nat_reconnects_with_a_new_address_after_a_long_outage() {
    let mut cluster = settled(0, &[NatThatKeepsPorts, Public, NatThatKeepsPorts], &[1]);
    cluster.nodes[2].is_down = true;
    cluster.run(1_000);
    cluster.renumber(2);
    cluster.nodes[2].is_down = false;
    cluster.expect_within(30, "traffic", |_| true);
}

/// No other node can call the home, so only the home's own handshakes help.
#[test]
fn a_node_behind_nat_reconnects_after_its_clock_went_back() {
    for (seed, off_s) in (0..4).flat_map(|seed| [(seed, 0), (seed, 300)]) {
        let mut cluster = settled(seed, &[Public, Public, NatWithRandomPorts, NatThatKeepsPorts], &[0]);
        cluster.nodes[2].is_down = true;
        cluster.run(off_s);

        cluster.nodes[2].clock_offset -= Duration::from_secs(1_200);
        cluster.renumber(2);
        cluster.reboot(2);

        cluster.expect_within(50, &format!("traffic, seed {seed}, off for {off_s} s"), |_| true);
        cluster.expect_within(45, &format!("the best paths, seed {seed}, off for {off_s} s"), is_best);
    }
}

#[test]
fn a_peer_is_reset_once_per_outage_and_keeps_its_settings() {
    let mut cluster = settled(1, &RELAYED, &[0]);
    cluster.run(300);
    assert_eq!(cluster.nodes[1].device.removals, 0, "all its paths are direct");

    let ranges =
        |cluster: &Cluster| Vec::from_iter(cluster.nodes[2].device.peers().into_iter().map(|peer| peer.allowed));
    let ranges_before = ranges(&cluster);
    for outages in 1..=2 {
        cluster.nodes[0].is_down = true;
        cluster.run(600);
        assert_eq!(cluster.nodes[1].device.removals, outages);
        assert_eq!(ranges(&cluster), ranges_before);
        assert_eq!(cluster.nodes[2].device.peers()[0].keepalive_s, 10);

        cluster.nodes[0].is_down = false;
        cluster.expect_within(30, "the relay's return", is_best);
    }
}

#[test]
fn a_path_that_fails_in_one_direction_is_relayed_until_it_works_again() {
    for (seed, blocked) in (0..2).flat_map(|seed| [(seed, (1, 2)), (seed, (2, 1))]) {
        let mut cluster = settled(seed, &[Public; 3], &[0]);
        cluster.blocked.insert(blocked);
        cluster.expect_within(12, "a relay", |cluster| cluster.relay(1, 2) == Some(0) && cluster.has_converged());
        cluster.run(60);
        cluster.blocked.clear();
        cluster.expect_within(20, "the direct path", is_best);
    }
}

#[test]
fn paths_persist_while_agents_are_down_and_after_they_restart() {
    for node in 0..RELAYED.len() {
        let mut cluster = settled(0, &RELAYED, &[0, 1]);
        cluster.nodes[node].agent = None;
        cluster.run(200);
        cluster.expect_within(1, "traffic without the agent", is_best);
        let before = cluster.nodes[node].device.peers();
        cluster.start_agent(node);
        assert_eq!(cluster.nodes[node].device.peers(), before);
        cluster.expect_within(2, "traffic with the new agent", is_best);
        assert_eq!(cluster.relay(2, 3), Some(0));
    }
}

#[test]
fn neither_peer_changes_a_failed_path_unilaterally() {
    for away in [1, 2] {
        let mut cluster = settled(1, &[Public; 3], &[0]);
        cluster.nodes[away].agent = None;
        cluster.blocked.insert((1, 2));
        // Node 1 still receives from node 2, so only its periodic echo reveals the failure.
        cluster.run(140);
        assert_eq!([cluster.relay(1, 2), cluster.relay(2, 1)], [None, None]);
        assert_eq!(cluster.path(3 - away, away), Some((PathState::Broken, None)));
        cluster.start_agent(away);
        cluster.expect_within(6, "a relay", Cluster::has_converged);
    }
}

#[test]
fn a_machine_returns_with_an_empty_device() {
    for (seed, node) in (0..2).flat_map(|seed| (0..RELAYED.len()).map(move |node| (seed, node))) {
        let mut cluster = settled(seed, &RELAYED, &[0]);
        cluster.reboot(node);
        // A node behind NAT with random ports must initiate, and its device waits 15 s for the old WireGuard session.
        cluster.expect_within(if node < 2 { 30 } else { 7 }, &format!("a reboot of {node}"), |_| true);
        cluster.expect_within(20, &format!("the paths after a reboot of {node}"), is_best);
        cluster.nodes[node].peer.key = peer(9).key;
        cluster.reboot(node);
        cluster.push_nodes_to_all();
        cluster.expect_within(20, &format!("a new key of {node}"), is_best);
    }
}

/// The new range swaps the roles in path negotiation: node 2 becomes node 3's follower.
#[test]
fn a_node_gets_a_new_range() {
    for node in 0..RELAYED.len() {
        let mut cluster = settled(0, &RELAYED, &[0]);
        cluster.nodes[node].peer.pod_cidr = peer(9).pod_cidr;
        cluster.start_agent(node);
        cluster.push_nodes_to_all();
        cluster.expect_within(10, &format!("a new range of {node}"), is_best);
        assert!(
            cluster.nodes.iter().all(|other| other.device.owner_of(peer(node as u16).pod_cidr.gateway()).is_none())
        );
    }
}

#[test]
fn the_mtu_of_a_busy_path_follows_the_network() {
    let mut cluster = Cluster::new(1, &RELAYED, &[0]);
    cluster.nodes[2].mtu = 1_216;
    cluster.expect_within(15, "the first result", Cluster::has_converged);
    for (limit, want) in [(1_216, Some(1_216)), (1_000, Some(1_000)), (1_300, Some(1_300)), (DEVICE_MTU, None)] {
        cluster.nodes[2].mtu = limit;
        let is_found = |cluster: &Cluster| {
            let mtu_of = |from, to| if from == 2 || to == 2 { want } else { None };
            cluster.pairs().all(|(from, to)| cluster.path(from, to) == Some((PathState::Works, mtu_of(from, to))))
        };
        assert!(limit != 1_216 || is_found(&cluster), "a path works only with its MTU");
        cluster.expect_within(45, &format!("an MTU of {limit}"), is_found);
    }
}

#[test]
fn a_direct_path_works_although_its_machines_ignore_echoes() {
    let mut cluster = Cluster::new(1, &[Public; 3], &[0]);
    cluster.nodes[1..].iter_mut().for_each(|node| node.answers_echoes = false);
    cluster.expect_within(10, "direct paths", is_best);
    cluster.run(60);
    let sent = sent_packets(&mut cluster, 600);
    assert!(is_best(&cluster) && sent < 600, "{sent} packets");
}

/// Random events happen on a network that loses and reorders packets. Then all failures are repaired at once.
#[test]
fn both_ends_agree_after_any_events() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let kinds = [Public, Ipv6Only, OneToOneNat, NatThatKeepsPorts, NatWithRandomPorts];
        let mut uplinks = [(); 5].map(|()| kinds[random.usize(..kinds.len())]);
        let relays = [random.usize(..2), random.usize(2..5)];
        relays.iter().for_each(|relay| uplinks[*relay] = Public);

        let mut cluster = Cluster::new(seed, &uplinks, &relays);
        (cluster.loss, cluster.max_delay_ms) = (random.f64() * 0.3, random.u64(..2_000));
        for _ in 0..10 {
            let node = random.usize(..5);
            let other = random.usize(..5);
            match random.u8(..8) {
                0 => cluster.nodes[node].is_down ^= true,
                1 => cluster.nodes[node].agent = None,
                2 => cluster.start_agent(node),
                3 => cluster.reboot(node),
                4 if cluster.nodes[node].peer.is_behind_nat => cluster.renumber(node),
                5 => cluster.nodes[relays[1]].peer.is_relay ^= true,
                6 => cluster.has_traffic ^= true,
                _ => drop(cluster.blocked.insert((node, other))),
            }

            cluster.push_nodes_to_all();
            cluster.run(random.u64(..8));
        }

        (cluster.loss, cluster.max_delay_ms) = (0.0, 100);
        cluster.blocked.clear();
        for node in 0..uplinks.len() {
            cluster.nodes[node].is_down = false;
            if cluster.nodes[node].agent.is_none() {
                cluster.start_agent(node);
            }
        }

        cluster.expect_within(30, &format!("traffic, seed {seed}"), |_| true);
        cluster.expect_within(60, &format!("the best paths, seed {seed}"), is_best);
    }
}
