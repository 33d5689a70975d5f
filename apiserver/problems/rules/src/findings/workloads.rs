//! The bad states in the status of a long-running workload: a failed rollout, rejected pods, or no ready pod.

use minipod_api_types::{
    DaemonSet, Deployment, ReplicaSet, ReplicationController, SharedObject, StatefulSet, image_updates::UpdateRecord,
};
use minipod_decisions::{owner::StoredDocument, sleep};
use minipod_proto::{
    Kind,
    guarded_rollouts::{self, GuardVerdict, RolloutPhase},
    sleep::CannotWake,
};

use super::{Finding, Relation};
use crate::{ProblemKind, ProblemObject, conditions::condition, problem::counted};

/// The pod counts of a long-running workload, according to its status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodCounts {
    pub wanted: i64,
    pub present: i64,
    pub ready: i64,
}

impl PodCounts {
    /// `None` for a Job, a CronJob, and an object that is not a workload.
    pub fn of(workload: &SharedObject) -> Option<PodCounts> {
        let ready = match workload.kind_of()? {
            Kind::Deployment => workload.content::<Deployment>()?.status.ready_replicas,
            Kind::StatefulSet => workload.content::<StatefulSet>()?.status.ready_replicas,
            Kind::ReplicaSet => workload.content::<ReplicaSet>()?.status.ready_replicas,
            Kind::ReplicationController => workload.content::<ReplicationController>()?.status.ready_replicas,
            Kind::DaemonSet => {
                let status = &workload.content::<DaemonSet>()?.status;
                let wanted = status.desired_number_scheduled;
                let present = status.current_number_scheduled;
                return Some(PodCounts { wanted, present, ready: status.number_ready });
            }
            _ => return None,
        };
        let fields = workload.decoded().workload()?;
        Some(PodCounts { wanted: fields.replicas, present: fields.status_replicas, ready })
    }

    pub fn is_down(self) -> bool {
        self.wanted > 0 && self.ready == 0
    }
}

pub(super) fn of_workload(stored: &StoredDocument, subject: &ProblemObject) -> Vec<Finding> {
    let all = [of_rollout(stored, subject), of_creations(stored, subject), of_readiness(stored, subject)];
    all.into_iter().flatten().collect()
}

fn of_rollout(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    let deployment = stored.object.content::<Deployment>()?;
    if deployment.status.observed_generation < stored.meta().generation {
        return None;
    }

    // A trial repairs its failure by itself, and then reports it.
    if UpdateRecord::of(stored.meta()).is_ok_and(|record| record.is_some_and(|record| record.closed_trial().is_some()))
    {
        return None;
    }

    let condition = |name: &str| deployment.status.conditions.iter().find(|condition| condition.r#type == name);
    // An unreadable record is a problem of its own.
    let Ok(verdict) = GuardVerdict::of(stored.meta()) else { return None };
    let Some(verdict) = verdict.filter(|verdict| verdict.phase.has_failed()) else {
        let late = condition("Progressing").filter(|progress| progress.reason == "ProgressDeadlineExceeded")?;
        let finding =
            Finding::new(ProblemKind::ReleaseFailed, subject.clone(), &late.message, late.last_transition_time);
        return (!deployment.spec.paused).then_some(Finding { relation: Relation::Effect, ..finding });
    };

    let consequence = match verdict.phase {
        RolloutPhase::GoingBack | RolloutPhase::RolledBack if !verdict.no_way_back.is_empty() => {
            "the remaining old pods stay, but cannot be replaced with the same content"
        }
        RolloutPhase::GoingBack => "is rolling back to the last good revision",
        RolloutPhase::RolledBack => "has rolled back to the last good revision",
        RolloutPhase::Held => "stays because its pods have PVCs",
        RolloutPhase::Waiting => "the last good revision does not start either",
        _ => "has no good revision to roll back to",
    };
    let cause = match verdict.phase {
        // After the colon, the cause would read as that of the last good revision.
        RolloutPhase::Waiting => format!("the rollout has failed ({}), and {consequence}", verdict.cause),
        _ => format!("the rollout has failed, and {consequence}: {}", verdict.cause),
    };
    let since = condition(guarded_rollouts::CONDITION).and_then(|released| released.last_transition_time);
    let mut finding = Finding::new(ProblemKind::ReleaseFailed, subject.clone(), &cause, since);
    if let Some(pod) = verdict.failed_pod {
        (finding.problem.pod, finding.problem.container) = (pod.name, pod.container);
    }

    // This phase of a rollout (`release` in the API) can last for weeks, and the running pods are not those that
    // failed.
    if verdict.phase == RolloutPhase::RolledBack {
        finding.relation = Relation::Independent;
    }
    Some(finding)
}

/// Only ReplicaSets and related kinds have this condition. The other workloads have only events.
fn of_creations(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    PodCounts::of(&stored.object).filter(|counts| counts.ready < counts.wanted)?;
    let failure = condition(stored, "ReplicaFailure", "True")?;
    Some(Finding::of_refusal(subject.clone(), &failure.message, failure.last_transition_time))
}

fn of_readiness(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    let counts = PodCounts::of(&stored.object).filter(|counts| counts.wanted > 0)?;
    if let Some(found) = sleep::settings_of(stored.meta()).and_then(|_| CannotWake::while_down(stored.status_json())) {
        let cause = format!("it cannot wake: {}", found.message);
        return Some(Finding::new(ProblemKind::CannotWake, subject.clone(), &cause, Some(found.since)));
    }

    let is_paused = stored.object.content::<Deployment>().is_some_and(|deployment| deployment.spec.paused);
    let cause = format!("it wants {}, and none is ready", counted(usize::try_from(counts.wanted).unwrap_or(0), "pod"));
    (counts.is_down() && !sleep::is_down_for_sleep(stored) && !is_paused).then(|| Finding {
        likely_since: condition(stored, "Available", "False").and_then(|available| available.last_transition_time),
        ..Finding::new(ProblemKind::NoReadyPod, subject.clone(), &cause, None)
    })
}
