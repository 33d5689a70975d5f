//! Reports whether the WireGuard paths reach the other nodes, and the likely cause if they do not. As in an unencrypted
//! network, a node that responds on no address may be down, which is not a failure of this node. Its path is still
//! listed as broken.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::encryption::RELAY_LABEL;
use minipod_proto::v1::{NodePath, node_path};

use super::Peer;
use super::paths::{PathReport, PathState};
use super::saved::ClusterView;
use crate::routes::MAX_NAMED_NODES;
use crate::{Cidr, Reachability};

impl From<PathReport> for NodePath {
    fn from(path: PathReport) -> Self {
        let state = match path.state {
            PathState::Undecided => node_path::State::Undecided,
            PathState::Works => node_path::State::Works,
            PathState::Broken | PathState::Conflict => node_path::State::Broken,
        };
        let relay = path.relay.unwrap_or_default();
        let mtu = path.mtu.map_or(0, u32::cast_signed);
        Self { node: path.node, state: state.into(), relay, mtu }
    }
}

/// The paths that are broken, undecided (still being probed), relayed or MTU-limited, in that order.
pub(crate) fn degraded_paths(mut paths: Vec<NodePath>) -> Vec<NodePath> {
    let rank = |path: &NodePath| {
        let state = path.state();
        let is_relayed = !path.relay.is_empty();
        let kinds = [state == node_path::State::Broken, state == node_path::State::Undecided, is_relayed, path.mtu > 0];
        kinds.into_iter().position(|is_met| is_met)
    };
    paths.retain(|path| rank(path).is_some());
    paths.sort_by_key(rank);
    paths
}

pub(crate) fn is_undecided(paths: &[PathReport]) -> bool {
    paths.iter().any(|path| path.state == PathState::Undecided)
}

/// The peers whose paths do not work, each with the state of its path.
pub(crate) fn broken_peers<'a>(
    paths: &'a [PathReport],
    peers: &'a [Peer],
) -> impl Iterator<Item = (&'a Peer, PathState)> {
    let broken = paths.iter().filter(|path| matches!(path.state, PathState::Broken | PathState::Conflict));
    let broken: BTreeMap<&str, PathState> = broken.map(|path| (path.node.as_str(), path.state)).collect();
    peers.iter().filter_map(move |peer| Some((peer, *broken.get(peer.name.as_str())?)))
}

/// `answering` has the pod CIDRs of the nodes that respond at their node address. `port` is this node's WireGuard port.
pub(crate) fn reachability(
    paths: &[PathReport],
    view: &ClusterView,
    answering: &BTreeSet<Cidr>,
    port: u16,
) -> Reachability {
    let has_working = paths.iter().any(|path| path.state == PathState::Works);
    let is_cut_off = !has_working && !is_undecided(paths);
    let has_relay = view.peers.iter().any(|peer| peer.is_relay);
    let causes = broken_peers(paths, &view.peers).filter_map(|(peer, state)| {
        let endpoint = peer.endpoints.first().filter(|_| !peer.is_behind_nat);
        let ports = match endpoint {
            Some(endpoint) if view.is_behind_nat => format!("UDP must reach it at {endpoint}"),
            Some(endpoint) => format!("UDP must reach it at {endpoint}, and this node at port {port}"),
            None if view.is_behind_nat => "UDP must reach a relay from both nodes".to_owned(),
            None => format!("UDP must reach this node at port {port}"),
        };
        let cause = if state == PathState::Conflict {
            "it has the key or the pod CIDR of another node: remove one of them, and join it anew".to_owned()
        } else if peer.is_behind_nat && view.is_behind_nat && !has_relay {
            format!("both nodes are behind NAT: give a node that both reach the label {RELAY_LABEL}=true")
        } else if answering.contains(&peer.pod_cidr) {
            format!("it answers only at its own address: its agent may be starting, or a firewall is closed ({ports})")
        } else if is_cut_off {
            format!("it may be down, or a firewall is closed ({ports})")
        } else {
            return None;
        };
        Some((peer.name.clone(), format!("{}: {cause}", peer.name)))
    });
    let (peers, mut causes): (Vec<String>, Vec<String>) = causes.unzip();
    let count = causes.len();
    causes.truncate(MAX_NAMED_NODES);

    match count {
        0 if has_working || paths.is_empty() => Reachability::Complete,
        0 => Reachability::Unknown,
        _ => Reachability::Broken {
            why: format!("nothing comes back through WireGuard from {count} nodes: {}", causes.join("; ")),
            peers,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::plan::tests::peer;

    fn path(number: u8, state: PathState) -> PathReport {
        PathReport { node: peer(number).name, state, relay: None, mtu: None }
    }

    /// Each case has the paths to nodes 1 and 2, a network condition, and a part of the expected result.
    #[test]
    fn a_broken_path_counts_if_its_node_runs_or_no_path_works() {
        use PathState::{Broken, Conflict, Undecided, Works};
        for (states, fact, want) in [
            (&[][..], "", "Complete"),
            (&[Undecided], "", "Unknown"),
            (&[Undecided, Works], "", "Complete"),
            (&[Broken, Undecided], "", "Unknown"),
            (&[Broken, Works], "", "Complete"),
            (&[Broken, Works], "answers", "1 nodes: n1: it answers only at its own address"),
            (&[Broken, Works], "answers", "UDP must reach it at 192.0.2.1:7657, and this node at port 7000"),
            (&[Broken, Broken], "", r#"peers: ["n1", "n2"]"#),
            (&[Broken, Broken], "", "2 nodes: n1: it may be down"),
            (&[Broken, Works], "NAT", "n1: both nodes are behind NAT"),
            (&[Broken, Works], "NAT and a relay", "Complete"),
            (&[Conflict, Works], "", "n1: it has the key"),
        ] {
            let is_behind_nat = fact.contains("NAT");
            let peers = vec![Peer { is_behind_nat, ..peer(1) }, Peer { is_relay: fact.contains("relay"), ..peer(2) }];
            let view = ClusterView { peers, is_behind_nat, ..ClusterView::default() };
            let paths: Vec<_> = (1..).zip(states).map(|(number, state)| path(number, *state)).collect();
            let answering = (fact == "answers").then(|| peer(1).pod_cidr).into_iter().collect();
            let found = format!("{:?}", reachability(&paths, &view, &answering, 7000));
            assert!(found.contains(want), "{states:?}, {fact}: {found}");
        }
    }

    #[test]
    fn the_worst_paths_come_first_and_ordinary_ones_are_left_out() {
        let paths = [
            path(1, PathState::Works),
            PathReport { mtu: Some(1_200), ..path(2, PathState::Works) },
            PathReport { relay: Some("n1".to_owned()), ..path(3, PathState::Works) },
            path(4, PathState::Undecided),
            path(5, PathState::Conflict),
        ];
        let names: Vec<String> =
            degraded_paths(paths.map(NodePath::from).into()).into_iter().map(|path| path.node).collect();
        assert_eq!(names, ["n5", "n4", "n3", "n2"]);
    }
}
