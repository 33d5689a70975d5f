//! The lines of `minictl network status` that say who may connect to cluster IPs, and which packets nodes drop.

use minipod_proto::cluster_ip_sources::{AllowedSources, NAMESPACE};
use minipod_proto::encryption::{NETWORK_UNAVAILABLE, is_absent};
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node};
use minipod_proto::{Resource, features};

use super::listed;
use crate::view::text;

/// The allowed source ranges, and anything that prevents them from being enforced.
pub fn lines(stage: EncryptionStage, allowed: &AllowedSources, nodes: &[Node]) -> String {
    let ranges: Vec<String> = allowed.ranges.iter().map(ToString::to_string).collect();
    let clients = if ranges.is_empty() {
        "pods and nodes only".to_owned()
    } else {
        format!("pods, nodes and {}", ranges.join(", "))
    };

    let mut lines = Vec::new();
    if stage == EncryptionStage::On {
        lines.extend(nodes.iter().filter_map(routing_fault).map(|fault| format!("broken: {fault}")));
        lines.push(format!("cluster IPs: open to {clients}"));

        let open: Vec<&str> = nodes.iter().filter(|node| !has_boundary(node)).map(Resource::name).collect();
        if !open.is_empty() {
            let open = listed(&open);
            lines.push(format!(
                "warning: any neighbour of {open} can still reach cluster IPs, until an agent there has received the \
                 allowed sources"
            ));
        }
    } else if !ranges.is_empty() {
        lines.push(format!("cluster IPs: limited to {clients} only while encryption is On"));
    }

    for problem in &allowed.problems {
        lines.push(format!("warning: an entry in namespace {NAMESPACE} is ignored: {problem}"));
    }

    lines.iter().map(|line| text::line(line).to_string() + "\n").collect()
}

/// The line for a node that has encryption and no broken path, but still cannot deliver some pod traffic.
pub(super) fn routing_fault(node: &Node) -> Option<String> {
    let has_broken_path = node.network()?.paths.iter().any(|path| path.state() == State::Broken);
    if has_broken_path || node.network_problem().is_some() || is_absent(node) {
        return None;
    }

    let condition = node.condition(NETWORK_UNAVAILABLE).filter(|condition| condition.status == "True")?;
    Some(format!("node {}: {}", node.name(), condition.message))
}

/// Whether the node's agent blocks outside machines from reaching cluster IPs.
pub(super) fn has_boundary(node: &Node) -> bool {
    node.declares(features::NETWORK_BOUNDARY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::view::fixture::nodes;

    #[test]
    fn the_status_names_a_routing_fault_that_no_other_line_explains() {
        let cluster = nodes("a On cut-off; b On; c On cut-off !b; d On cut-off absent; e Off cut-off no-wireguard");

        let shown = lines(EncryptionStage::On, &AllowedSources::default(), &cluster);
        assert!(shown.starts_with("broken: node a:") && shown.matches("broken").count() == 1, "{shown}");
    }

    #[test]
    fn the_status_names_the_allowed_sources_and_what_is_not_enforced() {
        use EncryptionStage::{Off, On};
        let mut cluster = nodes("new On; old On");
        cluster[0].status_mut().declared_features.push(features::NETWORK_BOUNDARY.to_owned());

        for (stage, value, want) in [
            (Off, "", ""),
            (Off, "10.8.0.5", "cluster IPs: limited to pods, nodes and 10.8.0.5/32 only while encryption is On\n"),
            (On, "", "cluster IPs: open to pods and nodes only\n"),
            (On, "10.8.0.5, 10.8.0.0/24", "cluster IPs: open to pods, nodes and 10.8.0.0/24\n"),
        ] {
            assert_eq!(lines(stage, &AllowedSources::parse(value), &cluster[..1]), want);
        }

        let warned = lines(On, &AllowedSources::parse("lan\x1b[2J"), &cluster);
        assert!(warned.contains("any neighbour of node old can") && warned.contains("is ignored"), "{warned}");
        assert!(!warned.contains('\x1b'), "{warned:?}");
    }
}
