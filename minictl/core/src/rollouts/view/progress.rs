//! Describes the rollout progress of a Deployment, StatefulSet or DaemonSet. Accounts for guarded rollouts (which roll
//! back automatically on failure) and for sleeping workloads (paused or scaled to zero while idle).

use minipod_api_types::{DaemonSet, Deployment, DeploymentCondition, StatefulSet, UpdateStrategyType};
use minipod_proto::Kind;
use minipod_proto::sleep::CannotWake;
use minipod_proto::v1::Object;
use minipod_volume_binding::writers::NEXT_POD_WAITING;

use super::guarded_rollout;

/// The state of an update.
#[derive(Debug, PartialEq, Eq)]
pub enum UpdateProgress {
    /// All pods are available, and all have the current template, except those that a partition holds back.
    Done,
    /// The update is in progress. The text says what has not happened yet.
    InProgress(String),
    /// Waiting will not help. The text says why, as the end of a sentence about the workload, such as `is stuck: …`.
    Stuck(String),
}

/// The rollout state that Deployments, StatefulSets and DaemonSets each store in different fields.
#[derive(Default)]
struct UpdateFacts {
    observed_generation: i64,
    /// The desired, existing, updated and available pod counts.
    pods: [i64; 4],
    partition: i64,
    strategy: UpdateStrategyType,
    is_paused: bool,
    missed_deadline: Option<DeploymentCondition>,
    /// What the next pod waits for, if it must not share a volume with the old one.
    next_pod_wait: Option<String>,
}

impl UpdateFacts {
    fn of_deployment(Deployment { spec, status, .. }: Deployment) -> UpdateFacts {
        let waiting = status.conditions.iter().find(|condition| condition.r#type == NEXT_POD_WAITING);
        UpdateFacts {
            next_pod_wait: waiting.map(|condition| condition.message.clone()),
            observed_generation: status.observed_generation,
            pods: [spec.replicas, status.replicas, status.updated_replicas, status.available_replicas],
            is_paused: spec.paused,
            missed_deadline: status.conditions.into_iter().find(|late| late.reason == "ProgressDeadlineExceeded"),
            ..UpdateFacts::default()
        }
    }

    fn of_stateful_set(StatefulSet { spec, status, .. }: StatefulSet) -> UpdateFacts {
        UpdateFacts {
            observed_generation: status.observed_generation,
            pods: [spec.replicas, status.replicas, status.updated_replicas, status.available_replicas],
            partition: spec.update_strategy.rolling_update().partition,
            strategy: spec.update_strategy.r#type,
            ..UpdateFacts::default()
        }
    }

    fn of_daemon_set(DaemonSet { spec, status, .. }: DaemonSet) -> UpdateFacts {
        let wanted = status.desired_number_scheduled;
        let existing = status.current_number_scheduled;
        UpdateFacts {
            observed_generation: status.observed_generation,
            pods: [wanted, existing, status.updated_number_scheduled, status.number_available],
            strategy: spec.update_strategy.r#type,
            ..UpdateFacts::default()
        }
    }
}

/// The rollout state of a Deployment, StatefulSet or DaemonSet.
pub fn of(workload: &Object) -> UpdateProgress {
    let facts = match workload.kind_of() {
        Some(Kind::DaemonSet) => UpdateFacts::of_daemon_set(DaemonSet::of(workload)),
        Some(Kind::StatefulSet) => UpdateFacts::of_stateful_set(StatefulSet::of(workload)),
        _ => UpdateFacts::of_deployment(Deployment::of(workload)),
    };
    let [wanted, all, updated, available] = facts.pods;
    let in_progress = |state| UpdateProgress::InProgress(guarded_rollout::with_details(state, workload.meta()));
    let to_update = wanted - facts.partition.min(wanted);

    if workload.kind_of() == Some(Kind::Deployment) && guarded_rollout::awaits_changes(workload) {
        UpdateProgress::InProgress("the rollout waits a moment for further changes".to_owned())
    } else if facts.observed_generation < workload.meta().generation
        || guarded_rollout::has_pending_request(workload.meta())
    {
        UpdateProgress::InProgress("the controller has not seen the last change yet".to_owned())
    } else if let Some(failure) = guarded_rollout::failure(workload) {
        UpdateProgress::Stuck(format!("is not rolled out: {failure}"))
    } else if let Some(late) = facts.missed_deadline {
        UpdateProgress::Stuck(format!("is stuck: {}", facts.next_pod_wait.unwrap_or(late.message)))
    } else if let Some(wait) = facts.next_pod_wait {
        in_progress(wait)
    } else if let Some(blocker) = CannotWake::while_down(&workload.to_json()["status"]) {
        UpdateProgress::InProgress(format!("cannot wake: {}", blocker.message))
    } else if updated < to_update && facts.strategy == UpdateStrategyType::OnDelete {
        UpdateProgress::Stuck("updates a pod only when you delete it (updateStrategy: OnDelete)".to_owned())
    } else if updated < to_update {
        let pause = if facts.is_paused { "; the update is paused" } else { "" };
        in_progress(format!("{updated} of {to_update} pods have the present template{pause}"))
    } else if all > wanted {
        in_progress(format!("{} of {all} pods must still end", all - wanted))
    } else if available < wanted {
        in_progress(format!("{available} of {wanted} pods are available"))
    } else if workload.kind_of() == Some(Kind::Deployment) && guarded_rollout::is_undecided(workload.meta()) {
        in_progress("the controller still watches the new pods".to_owned())
    } else {
        UpdateProgress::Done
    }
}
