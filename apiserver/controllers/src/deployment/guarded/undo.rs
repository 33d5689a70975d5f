//! Speeds up an undo: it skips the observation periods, and starts all pods at once. An undo is urgent, because the
//! pods that it replaces still get requests, and its revision has been observed before.

use minipod_api_types::revision_record::{FAILED_AS, RevisionRequest, has_served};
use minipod_proto::templates;

use super::{
    super::{StoredDeployment, scaling::Limits},
    GuardedRollout,
    phases::PhaseInputs,
    record::RolloutRecord,
};

/// The cluster level from which the record may have [`RolloutRecord::skips_observation`].
const LEVEL: i32 = 2;

impl PhaseInputs<'_> {
    /// Whether a user has just asked for the rollout's revision, which has served and has not failed since. An undo
    /// that cannot restore all of a revision's content rolls out another ReplicaSet.
    pub fn is_undo_to_good_revision(&self, record: &RolloutRecord) -> bool {
        let Some(RevisionRequest::Revision(requested)) = self.request else { return false };
        let Some((set, _)) = self.find(requested) else { return false };

        record.verdict.set == *requested
            && has_served(set.meta()) == Some(true)
            && !set.meta().annotations.contains_key(FAILED_AS)
            && self.context.view.cluster_level() >= LEVEL
    }
}

impl GuardedRollout {
    /// The bounds of the Deployment's strategy, with a surge of all replicas during an undo. Pods that lack capacity or
    /// quota wait until old ones have left.
    pub fn limits(&self, deployment: &StoredDeployment) -> Limits {
        let mut limits = Limits::of(deployment.spec());

        // Without a surge, additional pods may be harmful. With a priority, they could preempt those of other apps.
        if self.next.skips_observation && limits.surge > 0 && !has_priority_class(deployment) {
            limits.surge = limits.surge.max(limits.replicas);
        }

        limits
    }
}

fn has_priority_class(deployment: &StoredDeployment) -> bool {
    templates::pod_of(&deployment.object).is_some_and(|pod| !pod.spec().priority_class_name.is_empty())
}
