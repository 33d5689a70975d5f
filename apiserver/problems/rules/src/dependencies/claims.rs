//! The problem rule for PVCs that get no volume. One that waits for its first pod is fine.

use std::collections::BTreeSet;

use minipod_decisions::volumes;
use minipod_proto::{Kind, Resource, v1::PersistentVolumeClaim};
use minipod_volume_binding::VolumeWaitReason;

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

/// A working provisioner creates a volume within this time.
const NORMAL_PROVISIONING_S: i64 = 60;
/// An evaluation examines at most this many unbound PVCs, because each is compared with all volumes.
const MAX_EXAMINED: usize = 200;

pub(super) fn find(evaluation: &mut Evaluation) {
    let stored = evaluation.view.list(Kind::PersistentVolumeClaim, "");
    let claims = stored.iter().filter_map(|object| object.as_claim());
    let unbound = Vec::from_iter(claims.filter(|claim| awaits_volume(claim)).take(MAX_EXAMINED));
    if unbound.is_empty() {
        return;
    }

    let inventory = volumes::inventory(evaluation.view);
    let reported = BTreeSet::from_iter(evaluation.visible_problems().flat_map(|problem| &problem.related).cloned());
    for claim in unbound {
        let (reason, normal_s, cause) = match inventory.volume_wait_reason(claim) {
            Some(VolumeWaitReason::NoVolume(cause)) => ("NoMatchingVolume", 0, cause),
            Some(VolumeWaitReason::Provisioner(cause)) => ("NotProvisioned", NORMAL_PROVISIONING_S, cause),
            _ => continue,
        };

        let object = ProblemObject::of(Kind::PersistentVolumeClaim, claim.meta());
        let command = object.command("why");
        let mut problem = Problem::new(ProblemKind::ClaimPending, object, &cause, command);
        problem.reason = reason.to_owned();

        // The problem of a pod that waits for the PVC has the same cause.
        if reported.contains(&problem.id.object) {
            evaluation.hide(problem.id);
        } else {
            evaluation.report_after(normal_s, evaluation.estimated_start(claim.meta().creation_timestamp), problem);
        }
    }
}

/// A PVC with a selected node has a pod, which reports the wait.
fn awaits_volume(claim: &PersistentVolumeClaim) -> bool {
    !claim.is_bound()
        && !claim.is_lost()
        && claim.selected_node().is_none()
        && claim.meta().deletion_timestamp.is_none()
        && !claim.is_directory()
}
