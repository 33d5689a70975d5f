//! The lines of `minictl network status` about the outgoing IPv6 connections of pods.

use minipod_proto::Resource;
use minipod_proto::encryption::is_absent;
use minipod_proto::ipv6_egress::{Ipv6Egress, NAMESPACE};
use minipod_proto::problem::Problem;
use minipod_proto::v1::Node;

use super::listed;
use crate::view::text;

/// The cluster's setting, or why the stored one is invalid.
pub type Setting = Result<Ipv6Egress, Problem>;

/// The nodes whose new pods have IPv6, and what keeps others from it. `setting` is `None` if the user may not read it.
/// Empty for a cluster that does not use IPv6.
pub fn lines(setting: Option<&Setting>, nodes: &[Node]) -> String {
    let with_ipv6: Vec<&str> = nodes.iter().filter(|node| has_egress(node)).map(Resource::name).collect();
    let who = listed(&with_ipv6);

    let mut lines = Vec::new();
    match setting {
        Some(Ok(setting)) if *setting != Ipv6Egress::Auto || !with_ipv6.is_empty() => {
            lines.push(format!("outgoing IPv6: {} (new pods have it on {who})", setting.name()));
        }
        _ if !with_ipv6.is_empty() => lines.push(format!("outgoing IPv6: new pods have it on {who}")),
        _ => {}
    }

    lines.extend(warnings(setting, nodes).into_iter().map(|warning| format!("warning: {warning}")));
    lines.iter().map(|line| text::line(line).to_string() + "\n").collect()
}

/// Why pods lack the IPv6 that the setting asks for. The messages include text from nodes.
pub(super) fn warnings(setting: Option<&Setting>, nodes: &[Node]) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(Err(problem)) = setting {
        warnings.push(format!("the IPv6 setting in namespace {NAMESPACE} counts as auto: {problem}"));
    }

    for node in nodes.iter().filter(|node| !is_absent(node)) {
        if let Some(problem) = problem(node) {
            warnings.push(format!("pods on node {} cannot open IPv6 connections: {problem}", node.name()));
        }
    }
    warnings
}

pub(super) fn has_egress(node: &Node) -> bool {
    node.network().is_some_and(|network| network.has_ipv6_egress)
}

pub(super) fn problem(node: &Node) -> Option<&str> {
    node.network().map(|network| network.ipv6_problem.as_str()).filter(|problem| !problem.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::view::fixture::nodes;

    #[test]
    fn the_status_names_the_nodes_with_and_without_ipv6() {
        use Ipv6Egress::{Auto, Off, On};
        let mut cluster = nodes("six On ipv6; four On; failed On");
        cluster[0].status_mut().network.get_or_insert_default().has_ipv6_egress = true;
        cluster[2].status_mut().network.get_or_insert_default().ipv6_problem = "no nft".to_owned();

        for (setting, node, want) in [
            (Some(Auto), 0, "outgoing IPv6: auto (new pods have it on node six)\n"),
            (None, 0, "outgoing IPv6: new pods have it on node six\n"),
            (Some(Auto), 1, ""),
            (Some(On), 1, "outgoing IPv6: on (new pods have it on no node)\n"),
            (Some(Auto), 2, "warning: pods on node failed cannot open IPv6 connections: no nft\n"),
            (Some(Off), 1, "outgoing IPv6: off (new pods have it on no node)\n"),
        ] {
            assert_eq!(lines(setting.map(Ok).as_ref(), &cluster[node..=node]), want);
        }

        cluster[2].status_mut().network.get_or_insert_default().ipv6_problem = "\x1b[2J".to_owned();
        assert!(!lines(None, &cluster).contains('\x1b'));
    }
}
