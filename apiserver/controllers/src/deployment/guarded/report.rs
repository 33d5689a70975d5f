//! Reports the state of a guarded rollout in the Deployment's conditions and events. Such a rollout (`release` in the
//! API) observes each new pod, and returns to the last good (*stable*) ReplicaSet if one fails.

use minipod_proto::guarded_rollouts::{
    BACK_WITH_CLAIMS, CONDITION, FailureKind, MAX_RETRIES, RolloutPhase, RolloutWait,
};

use super::GuardedRollout;
use crate::{Conditions, ControllerPlan};

const RETRY: &str = "A change of the template or of its ConfigMaps and Secrets, or `rollout restart`, tries again";

impl GuardedRollout {
    /// Whether the plan starts another rollout or phase, or finishes the pull. Turning on guarded rollouts for a running
    /// Deployment does not count.
    pub fn is_transition(&self) -> bool {
        let next = &self.next.verdict;
        self.stored.as_ref().map_or(next.phase != RolloutPhase::Released, |stored| {
            (stored.verdict.phase, &stored.verdict.set) != (next.phase, &next.set)
                || stored.progress.needs_pull != self.next.progress.needs_pull
        })
    }

    /// Describes the state of the rollout.
    pub fn message(&self) -> String {
        let verdict = &self.next.verdict;
        let set = &verdict.set;
        let mut sentences = Vec::new();
        match verdict.phase {
            RolloutPhase::Watching if *set == verdict.stable => return format!("the pods return to replica set {set}"),
            RolloutPhase::Released if *set == verdict.stable => return format!("replica set {set} is released"),
            RolloutPhase::Released => return format!("replica set {set} is observed when it gets pods"),
            RolloutPhase::Watching => sentences.push(self.activity()),
            _ => {
                sentences.push(format!("replica set {set} has failed: {}", verdict.cause.trim_end_matches('.')));
                sentences.push(self.consequence());
            }
        }

        sentences.extend(self.no_way_back());
        sentences.extend(self.retry_outlook());
        sentences.join(". ")
    }

    fn activity(&self) -> String {
        let set = &self.next.verdict.set;
        match &self.next.verdict.waits_for {
            Some(RolloutWait::Pull) => format!("the nodes pull the images of replica set {set}"),
            Some(RolloutWait::Acknowledgement { node }) => {
                format!("the pods of replica set {set} are observed until node {node} confirms their state")
            }
            Some(RolloutWait::Requests) => {
                format!("the pods of replica set {set} are observed until their responses allow a verdict")
            }
            _ if self.next.skips_observation => format!("the pods return to replica set {set}"),
            _ => format!("the pods of replica set {set} are observed"),
        }
    }

    /// What happens to the pods after a failure.
    fn consequence(&self) -> String {
        let verdict = &self.next.verdict;
        let progress = &self.next.progress;
        let stable = &verdict.stable;
        let has_failed_before_pods = verdict.failed_pod.is_none()
            && matches!(
                verdict.cause_kind,
                Some(FailureKind::ImageRejected | FailureKind::ImageUnavailable | FailureKind::Misconfigured)
            );

        match verdict.phase {
            RolloutPhase::GoingBack if progress.awaits_final_statuses => {
                "Its pods stop, and it rolls back if none of their containers has started".to_owned()
            }
            RolloutPhase::GoingBack | RolloutPhase::RolledBack if !verdict.no_way_back.is_empty() => {
                format!("The remaining pods of replica set {stable} stay")
            }
            RolloutPhase::GoingBack | RolloutPhase::RolledBack if progress.needs_pull || has_failed_before_pods => {
                format!("It has replaced no pod, and replica set {stable} is kept")
            }
            RolloutPhase::GoingBack => format!("The pods return to replica set {stable}"),
            RolloutPhase::RolledBack => format!("The pods have returned to replica set {stable}"),
            RolloutPhase::Held => format!(
                "It does not roll back, because {} may have changed the data in its claims. The annotation \
                 {BACK_WITH_CLAIMS}=true allows that",
                if progress.could_not_start { "it or an earlier rollout" } else { "it" }
            ),
            RolloutPhase::Waiting => {
                let cause = progress.stable_cause.trim_end_matches('.');
                format!("Replica set {stable} does not start either, and goes on trying: {cause}")
            }
            _ if progress.needs_pull => "There is no good revision to roll back to, and no pod is replaced".to_owned(),
            _ => "There is no good revision to roll back to, so its pods stay".to_owned(),
        }
    }

    fn no_way_back(&self) -> Option<String> {
        let verdict = &self.next.verdict;
        let reason = &verdict.no_way_back;
        (!reason.is_empty())
            .then(|| format!("There is no way back to replica set {} once its pods stop: {reason}", verdict.stable))
    }

    fn retry_outlook(&self) -> Option<String> {
        let verdict = &self.next.verdict;
        let retries = verdict.retries;
        match verdict.phase {
            _ if verdict.retry_at_ms.is_some() => Some(format!("Retry {} of {MAX_RETRIES} follows", retries + 1)),
            RolloutPhase::Watching if retries > 0 => Some(format!("This is retry {retries} of {MAX_RETRIES}")),
            RolloutPhase::RolledBack => Some(RETRY.to_owned()),
            RolloutPhase::Held | RolloutPhase::Failed if self.next.progress.needs_pull => Some(RETRY.to_owned()),
            _ => None,
        }
    }

    /// Sets the condition [`CONDITION`], and plans the event for a new phase.
    pub fn report(&self, conditions: &mut Conditions, plan: &mut ControllerPlan) {
        let phase = self.phase();
        let message = self.message();
        let status = match phase {
            RolloutPhase::Watching => "Unknown",
            RolloutPhase::Released => "True",
            _ => "False",
        };
        conditions.set(CONDITION, status, phase.reason(), &message);

        let has_warned = self.stored.as_ref().is_some_and(|stored| {
            stored.verdict.set == self.next.verdict.set && !stored.verdict.no_way_back.is_empty()
        });
        if !has_warned && let Some(warning) = self.no_way_back() {
            plan.warning = Some(("NoWayBack", warning));
        }

        match phase {
            _ if !self.is_transition() => {}
            RolloutPhase::Watching => {}
            RolloutPhase::Released | RolloutPhase::RolledBack => plan.events.push((phase.reason(), message)),
            _ => plan.warning = Some(("ReleaseFailed", message)),
        }
    }
}
