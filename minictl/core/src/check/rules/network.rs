//! A rule of `minictl check`: reports network paths between nodes that are broken, relayed or unencrypted.

use crate::check::cluster_state::StoreSnapshot;
use crate::check::finding::Confirmation::Probed;
use crate::check::finding::Invariant::Network;
use crate::check::finding::{Evaluation, Finding};
use crate::network::view::{NetworkFinding, NetworkReports, Severity};

pub(super) fn evaluate(store: &StoreSnapshot, out: &mut Evaluation) {
    for NetworkFinding { severity, id, text } in NetworkReports::new(store.nodes.values()).findings() {
        match severity {
            Severity::Fault => out.findings.push(Finding { id, ..Finding::new(Network, Probed, text) }),
            Severity::Risk => out.warnings.push(text),
            Severity::Note => out.notes.push(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;

    use super::*;
    use crate::network::view::fixture::nodes;

    fn evaluated(cluster: &str) -> Evaluation {
        let nodes = nodes(cluster).into_iter().map(|node| (node.name().to_owned(), node)).collect();
        let mut out = Evaluation::default();
        evaluate(&StoreSnapshot { nodes, ..StoreSnapshot::default() }, &mut out);
        out
    }

    #[test]
    fn only_a_network_that_does_not_work_breaks_the_invariant() {
        for (cluster, findings_warnings_notes) in [
            ("a old; b old", [0, 0, 1]),
            ("a Off; b Off", [0, 0, 1]),
            ("a Prepared; b Prepared", [0, 1, 0]),
            ("a On b@c; b On; c On", [0, 1, 0]),
            ("a On !b; b On", [1, 0, 0]),
            ("a On !b; b On absent", [0, 0, 0]),
        ] {
            let out = evaluated(cluster);
            assert_eq!([out.findings.len(), out.warnings.len(), out.notes.len()], findings_warnings_notes, "{cluster}");
        }
    }

    #[test]
    fn a_finding_stays_the_same_while_more_paths_of_its_node_break() {
        let [before, after] = ["a On !b; b On; c On", "a On !b !c; b On; c On"].map(evaluated);
        assert_eq!(before.findings[0].id, after.findings[0].id);
        assert_ne!(before.findings[0].text, after.findings[0].text);
    }
}
