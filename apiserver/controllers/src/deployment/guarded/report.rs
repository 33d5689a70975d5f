//! Reports the state of a guarded rollout in the Deployment's conditions and events. Such a rollout (`release` in the
//! API) observes each new pod, and returns to the last good (*stable*) ReplicaSet if one fails.

use minipod_proto::releases::{BACK_WITH_CLAIMS, CONDITION, ReleasePhase};

use super::GuardedRollout;
use crate::{Conditions, ControllerPlan};

const RETRY: &str = "A change of the template or of its ConfigMaps and Secrets, or `rollout restart`, tries again";

impl GuardedRollout {
    /// Whether the plan starts another rollout or phase. Turning on guarded rollouts for a running Deployment does not
    /// count.
    pub fn is_transition(&self) -> bool {
        let next = &self.next.verdict;
        self.stored.as_ref().map_or(next.phase != ReleasePhase::Released, |stored| {
            (stored.verdict.phase, &stored.verdict.set) != (next.phase, &next.set)
        })
    }

    /// Describes the state of the rollout.
    pub fn message(&self) -> String {
        let verdict = &self.next.verdict;
        let progress = &self.next.progress;
        let set = &verdict.set;
        let stable = &verdict.stable;
        let consequence = match verdict.phase {
            ReleasePhase::Watching if set == stable => return format!("the pods return to replica set {set}"),
            ReleasePhase::Watching => return format!("the pods of replica set {set} are observed"),
            ReleasePhase::Released if set == stable => return format!("replica set {set} is released"),
            ReleasePhase::Released => return format!("replica set {set} is observed when it gets pods"),
            ReleasePhase::GoingBack => format!("The pods return to replica set {stable}"),
            ReleasePhase::RolledBack => format!("The pods have returned to replica set {stable}. {RETRY}"),
            ReleasePhase::Held => format!(
                "It does not roll back, because it may have changed the data in its claims. The annotation \
                 {BACK_WITH_CLAIMS}=true allows that"
            ),
            ReleasePhase::Failed => "There is no good revision to roll back to, so its pods stay".to_owned(),
            ReleasePhase::Waiting => {
                format!("Replica set {stable} does not start either, and goes on trying: {}", progress.stable_cause)
            }
        };
        format!("replica set {set} has failed: {}. {consequence}", verdict.cause.trim_end_matches('.'))
    }

    /// Sets the condition [`CONDITION`], and plans the event for a new phase.
    pub fn report(&self, conditions: &mut Conditions, plan: &mut ControllerPlan) {
        let phase = self.phase();
        let message = self.message();
        let status = match phase {
            ReleasePhase::Watching => "Unknown",
            ReleasePhase::Released => "True",
            _ => "False",
        };
        conditions.set(CONDITION, status, phase.reason(), &message);

        match phase {
            _ if !self.is_transition() => {}
            ReleasePhase::Watching => {}
            ReleasePhase::Released | ReleasePhase::RolledBack => plan.events.push((phase.reason(), message)),
            _ => plan.warning = Some(("ReleaseFailed", message)),
        }
    }
}
