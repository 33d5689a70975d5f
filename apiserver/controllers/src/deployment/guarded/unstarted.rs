//! Proves that only the last good (*stable*) revision can have written to a Deployment's volumes, so that a failed
//! rollout may roll back without permission.
//!
//! The rollout's record lists the pods of all other revisions for as long as none has started a container or vanished.
//! A pod can start at the moment of its deletion, so a finalizer keeps it until its node has sent the final status.

use std::collections::BTreeSet;

use minipod_diagnosis::status::has_begun;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    disruption::DISRUPTION_TARGET,
    v1::{Object, Pod, Time},
};
use serde::{Deserialize, Serialize};

use super::{
    super::StoredReplicaSet,
    phases::PhaseInputs,
    record::{RolloutRecord, timer_start},
};
use crate::{
    ClusterView, ControllerPlan, MetadataChange, PlanContext, SharedObject,
    owner::{count, created_ms},
    pods,
};

/// The finalizer of a pod whose final status decides about a rollback.
pub(crate) const FINAL_STATUS: &str = "minipod.dev/final-status";
/// How long the nodes may take to send the final statuses.
const FINAL_STATUS_TIMEOUT_S: i64 = 60;
/// Limits the size of the record. With more pods, a rollback needs permission.
const MAX_PODS: usize = 32;

/// All pods of other revisions since the stable one was verified. None has started a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct UnstartedPods {
    /// When the list was begun. Earlier pods that are stopping or have stopped do not count.
    since_ms: i64,
    uids: BTreeSet<String>,
}

impl UnstartedPods {
    pub fn none_since(now: Time) -> UnstartedPods {
        UnstartedPods { since_ms: now.unix_ms(), uids: BTreeSet::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.uids.is_empty()
    }

    fn concerns(&self, object: &Object) -> bool {
        // Creation timestamps have a resolution of one second.
        self.uids.contains(&object.meta().uid)
            || created_ms(object) / 1000 >= self.since_ms / 1000
            || object.as_pod().is_some_and(pods::is_active)
    }
}

/// The state of the proof after a failure.
pub(super) enum FinalStatuses {
    Pending,
    NoneStarted,
    Uncertain,
}

fn other_sets<'a>(inputs: &PhaseInputs<'a>, record: &RolloutRecord) -> Vec<&'a StoredReplicaSet> {
    inputs.sets.iter().filter(|set| set.name() != record.verdict.stable).collect()
}

/// Adds new pods to the record's list and returns all its pods, or drops the list for good if one may have started.
pub(super) fn track(inputs: &PhaseInputs, record: &mut RolloutRecord) -> Vec<SharedObject> {
    let Some(known) = record.unstarted.take() else { return Vec::new() };
    let context = inputs.context;
    let sets = other_sets(inputs, record);
    let listed: Vec<SharedObject> =
        sets.iter().flat_map(|set| set.children(context.view, Kind::Pod)).filter(|pod| known.concerns(pod)).collect();
    let complete: Vec<SharedObject> = listed.iter().filter_map(|pod| context.view.get(Kind::Pod, &pod.key())).collect();
    let uids: BTreeSet<String> = complete.iter().map(|pod| pod.meta().uid.clone()).collect();

    let has_vanished = complete.len() < listed.len() || !known.uids.is_subset(&uids);
    // A pod may have come and gone while no controller was running.
    let wanted: i64 = sets.iter().map(|set| set.spec().replicas).sum();
    let has_gap = context.steady_since_ms > record.progress.since_ms && count(&known.uids) < wanted;
    let is_uncertain = has_vanished
        || has_gap
        || uids.len() > MAX_PODS
        || context.is_ahead(Time::from_unix_ms(known.since_ms))
        || pods::pods(&complete).any(|(_, pod)| may_have_started(pod));
    if is_uncertain {
        return Vec::new();
    }

    record.unstarted = Some(UnstartedPods { uids, ..known });
    complete
}

fn may_have_started(pod: &Pod) -> bool {
    let status = pod.status();
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    // The API server itself marks the pods of a lost node as failed.
    let lacks_report =
        pod.condition_true(DISRUPTION_TARGET) || (pod.is_terminal() && status.container_statuses.is_empty());

    pods::is_ready(pod)
        || containers.any(|container| has_begun(container) || container.restart_count > 0)
        || (pod.node_name().is_some() && lacks_report)
}

/// Whether a pod would vanish without a final status if it were deleted now.
pub(super) fn lacks_finalizer(object: &Object) -> bool {
    object.as_pod().is_some_and(pods::is_active) && !object.meta().finalizers.iter().any(|name| name == FINAL_STATUS)
}

/// Plans the finalizers of the `tracked` pods, and checks whether all have stopped for good.
pub(super) fn await_final_statuses(
    inputs: &PhaseInputs,
    record: &RolloutRecord,
    tracked: &[SharedObject],
    plan: &mut ControllerPlan,
) -> FinalStatuses {
    if record.unstarted.is_none() {
        return FinalStatuses::Uncertain;
    }

    let is_scaled_down = other_sets(inputs, record)
        .iter()
        .all(|set| set.spec().replicas == 0 && set.status().observed_generation >= set.meta().generation);
    if is_scaled_down && pods::pods(tracked).all(|(_, pod)| pod.is_terminal()) {
        return FinalStatuses::NoneStarted;
    }

    let deadline = timer_start(record.progress.since_ms, inputs.context).plus_seconds(FINAL_STATUS_TIMEOUT_S);
    if inputs.context.is_due_or_requeue(deadline, plan) {
        return FinalStatuses::Uncertain;
    }

    for pod in tracked.iter().filter(|pod| lacks_finalizer(pod)) {
        plan.change(pod, MetadataChange::AddFinalizer(FINAL_STATUS));
    }
    FinalStatuses::Pending
}

/// Removes [`FINAL_STATUS`] from a pod once no rollout waits for it. The garbage collector calls this, because the
/// Deployment may be gone.
pub(crate) fn release_final_status(pod: &Object, context: &PlanContext, plan: &mut ControllerPlan) {
    let record = controller_of(pod, Kind::ReplicaSet, context.view)
        .and_then(|set| controller_of(&set, Kind::Deployment, context.view))
        .map(|deployment| RolloutRecord::read(deployment.meta()));
    let is_awaited = match record {
        Some(Ok(Some(record))) => record.progress.awaits_final_statuses,
        Some(Err(_)) => true,
        Some(Ok(None)) | None => false,
    };

    if is_awaited {
        plan.wake_at(context.now.plus_seconds(1));
    } else {
        plan.change(pod, MetadataChange::RemoveFinalizer(FINAL_STATUS));
    }
}

fn controller_of(object: &Object, kind: Kind, view: &dyn ClusterView) -> Option<SharedObject> {
    let meta = object.meta();
    view.get(kind, &format!("{}/{}", meta.namespace, meta.controller()?.name))
}
