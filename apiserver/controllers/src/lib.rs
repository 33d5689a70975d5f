//! The controllers, which turn Deployments, Jobs and other workloads into pods, and Services into endpoints. They
//! correspond to kube-controller-manager, but run inside the API server.
//!
//! Each controller is a pure function. It reads one object and its dependents from a [`ClusterView`], and returns a
//! [`ControllerPlan`]: the writes of one reconcile pass. [`Triggers`] determines which objects to reconcile after a
//! change. The API server executes the plans (`apiserver/src/controller_manager`).
//!
//! A plan contains only the next step. Its writes cause changes, which trigger the next plan. The API server waits
//! until its cache reflects the previous plan's writes before it plans again, so controllers need not track
//! expectations.
//!
//! Rules that other parts of the API server also need are in [`minipod_decisions`].
//!
//! | module | responsibility |
//! |---|---|
//! | `replica_set`, `deployment`, `stateful_set`, `daemon_set`, `job`, `cron_job` | the pods and status of each kind |
//! | `one_writer` | keeps two pods of a one-replica Deployment from writing to the same volume |
//! | `kept_files` | brings a stopped Compose service back to the node that has its files |
//! | `sources` | versions ConfigMaps, Secrets and images for guarded rollouts, which roll back on failure |
//! | `image_updates` | automatic image updates of guarded Deployments and Sidecars |
//! | `endpoints` | the EndpointSlices, Endpoints and status of a Service |
//! | [`autoscaler`] | the HorizontalPodAutoscaler |
//! | [`sidecar`] | rollouts of the sidecars that Sidecar objects inject |
//! | `sleep` | when an idle workload is paused or scaled to zero |
//! | [`wake_check`] | whether a workload that is scaled to zero could start again |
//! | [`throttle`] | delays repeated writes that have no effect |
//! | [`collector`] | garbage collection of objects whose owners are gone |
//! | `quota` | ResourceQuota usage |
#![forbid(unsafe_code)]

pub mod autoscaler;
pub mod collector;
#[cfg(test)]
mod cost_tests;
mod cron_job;
mod daemon_set;
#[cfg(test)]
mod deletion_tests;
mod deployment;
mod endpoints;
#[cfg(any(test, feature = "fake"))]
#[doc(hidden)]
pub mod fake;
mod image_updates;
mod job;
mod kept_files;
mod one_writer;
mod pod_pool;
#[cfg(test)]
mod pods_tests;
mod previous_release;
mod quota;
#[cfg(test)]
mod quota_tests;
mod replica_set;
mod revisions;
#[cfg(test)]
mod rollout_model;
mod selector_index;
pub mod sidecar;
mod sleep;
mod sources;
mod stateful_set;
pub mod throttle;
mod triggers;
#[cfg(test)]
mod users_tests;
pub mod wake_check;
mod workload;

pub use deployment::{NextPod, RECORDS};
pub use job::{TRACKING as JOB_TRACKING, indexes as job_indexes};
use minipod_api_types::{ClusterView, ReplicaSet, ReplicationController, SharedObject, SpecAndStatus};
use minipod_decisions::{
    Conditions, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, Propagation, consumers, exposure,
    needed_config, owner, pods, policies, rollout_analysis,
};
use minipod_proto::Kind;
pub use sources::without_pinned_digests;
pub use triggers::{ControllerTask, Triggers};

use owner::StoredDocument;
use workload::ReconciledObject;

/// The next step for a task. Autoscalers and Sidecars need more inputs, so they have their own functions:
/// [`autoscaler::plan`] and [`sidecar::plan`].
#[must_use]
pub fn plan(task: &ControllerTask, context: &PlanContext) -> ControllerPlan {
    let mut plan = next_step(task, context);
    image_updates::gate_new_pods(&mut plan, context);

    // The workloads in a terminating namespace outlive their pods, and must not replace them.
    if creates_in_terminating_namespace(&plan, context.view) {
        plan.writes.retain(|write| !matches!(write, PlannedWrite::Create(_)));
        return ControllerPlan { writes: plan.writes, ..ControllerPlan::default() };
    }

    plan
}

/// Whether the first object that the plan creates is in a namespace that is being deleted.
fn creates_in_terminating_namespace(plan: &ControllerPlan, view: &dyn ClusterView) -> bool {
    let first_creation = plan.writes.iter().find(|write| matches!(write, PlannedWrite::Create(_)));
    let Some(PlannedWrite::Create(object)) = first_creation else { return false };

    view.get(Kind::Namespace, &object.meta().namespace)
        .is_some_and(|namespace| namespace.meta().deletion_timestamp.is_some())
}

fn next_step(task: &ControllerTask, context: &PlanContext) -> ControllerPlan {
    let (kind, key) = match task {
        ControllerTask::Collect(kind, key) => return collector::plan(*kind, key, context),
        ControllerTask::UpdateImages(kind, key) => return image_updates::plan(*kind, key, context),
        ControllerTask::Control(Kind::Service, key) => return endpoints::plan(key, context),
        ControllerTask::Control(kind, key) => (*kind, key),
    };

    let mut plan = ControllerPlan::default();
    let Some(owner) = context.view.get(kind, key).and_then(StoredDocument::of) else { return plan };

    match kind {
        Kind::ReplicaSet => reconcile(replica_set::plan::<ReplicaSet>, owner, context, &mut plan),
        Kind::ReplicationController => reconcile(replica_set::plan::<ReplicationController>, owner, context, &mut plan),
        Kind::Deployment => reconcile(deployment::plan, owner, context, &mut plan),
        Kind::StatefulSet => reconcile(stateful_set::plan, owner, context, &mut plan),
        Kind::DaemonSet => reconcile(daemon_set::plan, owner, context, &mut plan),
        Kind::Job => reconcile(job::plan, owner, context, &mut plan),
        Kind::CronJob => reconcile(cron_job::plan, owner, context, &mut plan),
        Kind::ResourceQuota => reconcile(quota::plan, owner, context, &mut plan),
        _ => {}
    }

    plan
}

/// Runs a controller, if its object can be read.
fn reconcile<T: SpecAndStatus>(
    controller: fn(&ReconciledObject<T>, &PlanContext, &mut ControllerPlan),
    owner: StoredDocument,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    if let Some(workload) = ReconciledObject::read(owner, plan) {
        controller(&workload, context, plan);
    }
}
