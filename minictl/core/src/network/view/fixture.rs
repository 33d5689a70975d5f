//! Test fixture that builds Nodes, with their reports on the node-to-node network, from a short notation.

use minipod_proto::Resource;
use minipod_proto::encryption::{DEFAULT_PORT, NETWORK_UNAVAILABLE};
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node, NodeAddress, NodeNetwork, NodePath, Time};

/// Nodes are separated by `;`. Each has its name, its stage of enabling WireGuard encryption, `agentless` or
/// `unreported`, and any of these words:
///
/// - `nat`, `relay`, `ipv6`, `absent`, `unready`, `cut-off`, `no-wireguard`, `port=N`, `more=N`, `key=TEXT`
/// - a path to node b: `!b` (broken), `?b` (undecided), `b@hub` (relayed through node `hub`), `b<1200` (reduced MTU)
pub fn nodes(notation: &str) -> Vec<Node> {
    notation.split(';').filter(|words| !words.trim().is_empty()).map(node).collect()
}

fn node(notation: &str) -> Node {
    let mut words = notation.split_whitespace();
    let mut node = Node::default();
    node.meta_mut().name = words.next().expect("a name").to_owned();
    let stage = words.next().expect("a stage");
    node.status_mut().levels = (stage != "agentless").then(Default::default);

    let stage = EncryptionStage::ALL.into_iter().find(|known| known.name() == stage);
    let mut network = NodeNetwork { port: DEFAULT_PORT.into(), ..NodeNetwork::default() };
    network.set_stage(stage.unwrap_or_default());
    if stage > Some(EncryptionStage::Off) {
        network.implementation = "kernel".to_owned();
    }

    let mut ready = "True";
    let mut is_cut_off = "False";
    let mut address = "192.0.2.1";
    for word in words {
        match (word, word.split_once('=')) {
            ("nat", _) => network.is_behind_nat = true,
            ("relay", _) => network.has_api_server = true,
            ("ipv6", _) => address = "2001:db8::1",
            ("absent", _) => ready = "Unknown",
            ("unready", _) => ready = "False",
            ("cut-off", _) => is_cut_off = "True",
            ("no-wireguard", _) => network.problem = "install wireguard-go".to_owned(),
            (_, Some(("port", port))) => network.port = port.parse().expect("a port"),
            (_, Some(("key", key))) => network.public_key = key.to_owned(),
            (_, Some(("more", count))) => network.more_paths = count.parse().expect("a number"),
            _ => network.paths.push(path(word)),
        }
    }

    let status = node.status_mut();
    status.set_condition("Ready", ready, "", "", Time::default());
    status.set_condition(NETWORK_UNAVAILABLE, is_cut_off, "", "", Time::default());
    status.addresses = vec![NodeAddress { r#type: "InternalIP".to_owned(), address: address.to_owned() }];
    status.network = stage.map(|_| Box::new(network));
    node
}

fn path(word: &str) -> NodePath {
    let (node, state, relay, mtu) = match (word.split_at(1), word.split_once('@'), word.split_once('<')) {
        (("!", node), ..) => (node, State::Broken, "", 0),
        (("?", node), ..) => (node, State::Undecided, "", 0),
        (_, Some((node, relay)), _) => (node, State::Works, relay, 0),
        (.., Some((node, mtu))) => (node, State::Works, "", mtu.parse().expect("a size")),
        _ => panic!("unknown word {word:?}"),
    };
    NodePath { node: node.to_owned(), state: state.into(), relay: relay.to_owned(), mtu }
}
