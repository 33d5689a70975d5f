//! Names the paths between nodes that are broken, or not direct and encrypted.

use crate::check::facts::Stored;
use crate::check::finding::Invariant::Network;
use crate::check::finding::Proof::Probed;
use crate::check::finding::{Finding, Judgement};
use crate::view::network::{Remark, Survey, Weight};

pub(super) fn judge(store: &Stored, out: &mut Judgement) {
    for Remark { weight, id, text } in Survey::new(store.nodes.values()).remarks() {
        match weight {
            Weight::Fault => out.findings.push(Finding { id, ..Finding::new(Network, Probed, text) }),
            Weight::Risk => out.warnings.push(text),
            Weight::Note => out.notes.push(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;

    use super::*;
    use crate::view::network::fixture::nodes;

    fn judged(cluster: &str) -> Judgement {
        let nodes = nodes(cluster).into_iter().map(|node| (node.name().to_owned(), node)).collect();
        let mut out = Judgement::default();
        judge(&Stored { nodes, ..Stored::default() }, &mut out);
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
            let out = judged(cluster);
            assert_eq!([out.findings.len(), out.warnings.len(), out.notes.len()], findings_warnings_notes, "{cluster}");
        }
    }

    #[test]
    fn a_finding_stays_the_same_while_more_paths_of_its_node_break() {
        let [before, after] = ["a On !b; b On; c On", "a On !b !c; b On; c On"].map(judged);
        assert_eq!(before.findings[0].id, after.findings[0].id);
        assert_ne!(before.findings[0].text, after.findings[0].text);
    }
}
