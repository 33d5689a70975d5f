//! The controllers: they turn Deployments, Jobs and the other *workloads* into pods, and Services into endpoints.
//!
//! Each controller is a pure function. It reads one object and its dependents from a [`ClusterView`],
//! and returns a [`ControllerPlan`] of writes. [`Triggers`] says which objects need a new plan after a change. The API
//! server performs the plans (`apiserver/src/controller_manager`).
//!
//! A plan has only the next step. Its writes cause changes, and these changes cause the next plan. The API server makes
//! the next plan only when its cache shows the writes of the previous plan. So no controller has to remember what it
//! has asked for.
//!
//! [`minipod_decisions`] has the rules that other parts of the API server need too.
//!
//! | module | what it decides |
//! |---|---|
//! | `replica_set`, `deployment`, `stateful_set`, `daemon_set`, `job`, `cron_job` | the pods and status of each kind |
//! | `sources` | the ConfigMaps, Secrets and loaded images of a guarded Deployment's revisions |
//! | `endpoints` | the EndpointSlices, the Endpoints and the status of a Service |
//! | [`address_pool`] | which LoadBalancer has which address of the pool |
//! | [`autoscaler`] | the number of replicas |
//! | [`sidecar`] | the releases of helpers |
//! | `sleep` | when a workload sleeps |
//! | [`wake_check`] | whether a stopped workload could wake |
//! | [`volumes`] | which PersistentVolume a claim gets, and to which nodes it is attached |
//! | [`throttle`] | which writes wait because they have had no effect |
//! | [`collector`] | which objects are deleted because their owners are gone |
//! | `quota` | the usage of a ResourceQuota |
//! | [`network`] | the Services in the form that nodes need |
#![forbid(unsafe_code)]

pub mod address_pool;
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
#[cfg(test)]
mod fake;
mod job;
pub mod network;
#[cfg(test)]
mod pods_tests;
mod quota;
#[cfg(test)]
mod quota_tests;
mod replica_set;
mod revisions;
mod selector_index;
pub mod sidecar;
mod sleep;
mod sources;
mod stateful_set;
pub mod throttle;
mod triggers;
#[cfg(test)]
mod users_tests;
pub mod volumes;
pub mod wake_check;
mod workload;

pub use job::{TRACKING as JOB_TRACKING, indexes as job_indexes};
use minipod_api_types::{ClusterView, ReplicaSet, ReplicationController, SharedObject, SpecAndStatus};
use minipod_decisions::{
    Conditions, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, Propagation, consumers, exposure,
    needed_config, owner, pods, policies, rollout_analysis,
};
use minipod_proto::Kind;
pub use triggers::{ControllerTask, Triggers};

use owner::StoredDocument;
use workload::ReconciledObject;

/// The next step for a task. Autoscalers and Sidecars need more inputs, so they have their own functions:
/// [`autoscaler::plan`] and [`sidecar::plan`].
#[must_use]
pub fn plan(task: &ControllerTask, context: &PlanContext) -> ControllerPlan {
    let mut plan = next_step(task, context);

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
