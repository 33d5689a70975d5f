//! Decides whether a guarded rollout skips its observation periods. An undo is urgent, because the pods that it
//! replaces still get requests, and its revision has been observed before.

use minipod_api_types::revision_record::{FAILED_AS, RevisionRequest, has_served};

use super::{phases::PhaseInputs, record::RolloutRecord};

/// The cluster level from which the record may have [`RolloutRecord::skips_observation`].
const LEVEL: i32 = 2;

impl PhaseInputs<'_> {
    /// Whether a user has just asked for the rollout's revision, which has served and has not failed since. An undo
    /// that cannot restore all of a revision's content rolls out another ReplicaSet.
    pub fn is_undo_to_good_revision(&self, record: &RolloutRecord) -> bool {
        let Some(RevisionRequest::Revision(requested)) = self.request else { return false };
        let Some((set, _)) = self.find(requested) else { return false };

        record.is_unverified(requested)
            && has_served(set.meta()) == Some(true)
            && !set.meta().annotations.contains_key(FAILED_AS)
            && self.context.view.cluster_level() >= LEVEL
    }
}
