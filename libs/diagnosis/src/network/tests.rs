//! Tests who is blamed for a broken pod network.

use minipod_proto::v1::{EncryptionStage, NodeNetwork, NodePath, UnreachablePeers};

use super::*;

/// Each node is its name, followed by words: `-b` (probes miss node b), `!b` (the WireGuard path to b is broken), or a
/// property. A node reaches all the others that it does not miss, unless `ring` says that it probes no more.
fn nodes(cluster: &str) -> Vec<Node> {
    let other_nodes = cluster.split(';').count() - 1;
    cluster.split(';').map(|notation| node(notation, other_nodes)).collect()
}

fn node(notation: &str, mut probed_nodes: usize) -> Node {
    let mut words = notation.split_whitespace();
    let mut node = Node::default();
    node.meta_mut().name = words.next().expect("a name").to_owned();
    node.status_mut().set_condition("Ready", "True", "", "", Time::default());

    let mut failure = PodPathFailure::default();
    let mut network = NodeNetwork { stage: EncryptionStage::On.into(), ..NodeNetwork::default() };
    for word in words {
        match (word, word.split_at(1)) {
            (_, ("-", other)) => failure.lacked_nodes.push(other.to_owned()),
            (_, ("!", other)) => network.paths.push(NodePath {
                node: other.to_owned(),
                state: node_path::State::Broken.into(),
                ..NodePath::default()
            }),
            ("dns", _) => failure.lacks_dns = true,
            ("api", _) => failure.lacks_api = true,
            ("own", _) => failure.lacks_own_pods = true,
            ("suspect", _) => (failure.cause, failure.fix) = ("firewalld".to_owned(), "run `fix`".to_owned()),
            ("no-udp", _) => node.status_mut().unreachable_peers = Some(Box::new(UnreachablePeers::default())),
            ("nat", _) => network.is_behind_nat = true,
            ("relay", _) => network.has_api_server = true,
            ("firewalld", _) => word.clone_into(&mut network.host_firewall),
            ("ring", _) => probed_nodes = failure.lacked_nodes.len(),
            ("down", _) => node.status_mut().conditions.clear(),
            _ => panic!("unknown word {word}"),
        }
    }

    if failure != PodPathFailure::default() {
        failure.reached_nodes = i32::try_from(probed_nodes - failure.lacked_nodes.len()).expect("a small number");
        failure.since = Some(Time::from_unix(i64::from(node.name().as_bytes()[0]), 0));
        node.status_mut().warnings.get_or_insert_default().pod_path = Some(failure);
    }
    node.status_mut().network = Some(Box::new(network));
    node
}

fn names(faults: impl IntoIterator<Item = NetworkFault<'static>>) -> String {
    faults.into_iter().flat_map(|fault| fault.nodes).map(Node::name).collect()
}

fn diagnose(cluster: &str) -> NetworkDiagnosis<'static> {
    NetworkDiagnosis::new(&*nodes(cluster).leak())
}

#[test]
fn only_the_nodes_at_fault_are_blamed() {
    // The nodes that are blocked, that have other broken paths, and that get no new pods.
    for (cluster, blocked, with_paths, cut_off) in [
        ("a; b; c", "", "", ""),
        // A peer that is down or restarting confirms nothing.
        ("a -c; b -c; c", "", "", ""),
        ("a -b -c; b; c", "", "", ""),
        ("a -c; b -c; c -a -b down", "", "", ""),
        // Two nodes: either one may be at fault, unless it has evidence of its own.
        ("a -b suspect; b -a", "", "ab", ""),
        ("a -b own; b -a suspect", "a", "", "a"),
        ("a dns; b", "a", "", "a"),
        ("a api; b", "a", "", ""),
        // Three nodes.
        ("a -c; b -c; c -a -b", "", "cab", "c"),
        ("a -c suspect; b -c; c -a -b suspect", "c", "", "c"),
        ("a -c; b -c; c -a -b suspect no-udp", "", "cab", "c"),
        ("a -b; b -a; c", "", "ab", ""),
        ("a !b; b !a; c", "", "ab", ""),
        ("a -b -c; b -a -c; c down", "", "ab", ""),
        // The silence of restarting and dead neighbours says nothing about a node's other paths.
        ("a -b -c -d; b -a; c -a; d", "", "abc", ""),
        ("a -d !b !c ring; b !a; c !a; d down", "", "abc", ""),
        ("a -b -c -d; b -a; c -a; d down", "", "abc", "a"),
        // Only the path probes fail, and pods work.
        ("a !c; b !c; c !a !b", "", "cab", ""),
        // The only relay is lost, so the homes lose each other too.
        ("a -b -r nat; b -a -r nat; r -a -b relay", "", "abr", ""),
        ("a -b -r nat; b -a -r nat; r -a -b own relay", "r", "ab", "r"),
        // A split in halves, and two bad nodes.
        ("a -c -d; b -c -d; c -a -b; d -a -b", "", "abcd", ""),
        ("a -c -d; b -c -d; c -a -b -d; d -a -b -c", "", "cdab", "cd"),
        // Some node always takes pods.
        ("a dns", "a", "", ""),
        ("a own; b dns", "ab", "", ""),
        ("a dns; b down", "a", "", ""),
        ("a -b -c; b -a -c; c -a -b", "", "abc", ""),
    ] {
        let diagnosis = diagnose(cluster);
        let tainted: String = diagnosis.cut_off_nodes().into_iter().collect();
        let found = [names(diagnosis.blocked_nodes()), names(diagnosis.broken_paths()), tainted];
        assert_eq!(found, [blocked, with_paths, cut_off], "{cluster}");
    }
}

#[test]
fn a_fault_names_the_firewall_and_the_fix() {
    let blocked = diagnose("a dns own -b suspect; b -a").blocked_nodes().remove(0);
    assert_eq!(
        blocked.cause(),
        "pods on node a cannot reach the DNS server, each other or the pods of other nodes: firewalld on node a \
         probably drops the packets"
    );
    assert_eq!(blocked.remedy, "on node a, run `fix`");

    let witnessed = diagnose("a -c suspect; b -c; c -a -b").broken_paths().expect("a fault");
    assert_eq!(witnessed.cause(), "pods on node c and on nodes a and b cannot reach each other");
    assert_eq!(witnessed.since, Some(Time::from_unix(i64::from(b'c'), 0)), "the later of both ends");

    let relayed = diagnose("a !b nat; b !a nat; r relay firewalld").broken_paths().expect("a fault");
    assert_eq!(relayed.suspects, "firewalld on the relay r may drop the packets");
    assert!(relayed.remedy.contains("--add-interface=mpw+") && relayed.since.is_none(), "{}", relayed.remedy);
}
