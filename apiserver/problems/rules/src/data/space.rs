//! Problem rules for PVCs and disks that their nodes report as nearly full.

use std::collections::BTreeMap;

use minipod_proto::{
    Kind, Resource,
    v1::{FullFileSystem, Node},
};

use super::report_unless;
use crate::{Problem, ProblemKind, ProblemObject, Severity, evaluation::Evaluation, nodes::is_lost};

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    // Several nodes can mount one PVC. Prefer a report from a reachable node, and then the worst one.
    let mut of_claims: BTreeMap<&str, (bool, &FullFileSystem)> = BTreeMap::new();
    for node in nodes {
        let Some(warnings) = &node.status().warnings else { continue };
        let is_lost = is_lost(evaluation.view, node.name());
        let (disks, claims): (Vec<_>, Vec<_>) = warnings.file_systems.iter().partition(|full| full.claim.is_empty());
        find_disk(evaluation, node, is_lost, &disks);
        for full in claims {
            let known = of_claims.entry(&full.claim).or_insert((is_lost, full));
            if (is_lost, full.below_percent) < (known.0, known.1.below_percent) {
                *known = (is_lost, full);
            }
        }
    }

    for (key, (is_lost, full)) in of_claims {
        let Some(claim) = evaluation.view.get(Kind::PersistentVolumeClaim, key) else { continue };
        let object = ProblemObject::of(Kind::PersistentVolumeClaim, claim.meta());
        let (severity, state) =
            if full.below_percent <= 1 { (Severity::Critical, "full") } else { (Severity::Warning, "nearly full") };
        let cause = format!("the PVC is {state}: {}; delete files, or give it a larger size", shortage(full));
        let command = object.command("describe");
        let problem = Problem { severity, ..Problem::new(ProblemKind::ClaimNearlyFull, object, &cause, command) };
        report_unless(evaluation, is_lost, full.since, problem);
    }
}

/// The PVCs of the built-in StorageClass share the node's disk, so they have no problems of their own.
fn find_disk(evaluation: &mut Evaluation, node: &Node, is_lost: bool, disks: &[&FullFileSystem]) {
    let Some(worst) = disks.iter().min_by_key(|full| full.below_percent) else { return };
    // The rule for DiskPressure continues the same problem.
    if node.condition("DiskPressure").is_some_and(|pressure| pressure.status == "True") && !is_lost {
        return;
    }
    let object = ProblemObject::of(Kind::Node, node.meta());
    let cause = format!("the disk with {} is nearly full: {}", worst.path, shortage(worst));
    let command = object.command("why");
    report_unless(evaluation, is_lost, worst.since, Problem::new(ProblemKind::NodeDiskLow, object, &cause, command));
}

fn shortage(full: &FullFileSystem) -> String {
    let subject = if full.lacks_inodes { "its free inodes have" } else { "its free space has" };
    format!("{subject} fallen below {} %", full.below_percent)
}
