//! What an app's status needs to know about a workload and a pod. It is small, so that the dashboard can cache it.

use minipod_api_types::{DaemonSet, Deployment, ReplicaSet, ReplicationController, StatefulSet};
use minipod_compose::STOP_ANNOTATION;
use minipod_diagnosis::{Cause, Context, State, diagnose};
use minipod_proto::image_pins::{ImagePins, without_digest};
use minipod_proto::sleep::{self, CannotWake, Sleeping};
use minipod_proto::v1::{Object, Pod, ProblemSubject};
use minipod_proto::{Kind, Resource};

use crate::rollouts::view::guarded_rollout;
use crate::view::placement;
use crate::view::project_names::AppId;

/// A top-level workload, or a pod without one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Member {
    pub app: AppId,
    pub name: String,
    pub kind: String,
}

impl Member {
    /// Its namespace, kind and name.
    pub fn key(&self) -> (&str, &str, &str) {
        (&self.app.namespace, &self.kind, &self.name)
    }

    pub fn to_subject(&self) -> ProblemSubject {
        ProblemSubject { kind: self.kind.clone(), namespace: self.app.namespace.clone(), name: self.name.clone() }
    }
}

/// What a workload wants from its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// They should serve.
    Serve,
    /// They run to completion.
    Complete,
    /// The user has scaled it to zero.
    Nothing,
    /// `compose stop` has stopped it.
    Stopped,
    /// It is idle, and a request wakes it.
    Asleep,
    CannotWake,
}

/// A top-level workload.
#[derive(Debug, Clone)]
pub struct WorkloadFacts {
    pub(super) member: Member,
    pub(super) demand: Demand,
}

impl WorkloadFacts {
    /// `None` for the ReplicaSet of a Deployment, and for the Job of a CronJob.
    pub fn of(workload: &Object) -> Option<WorkloadFacts> {
        let kind = workload.kind_of()?;
        let meta = workload.meta();
        if matches!(kind, Kind::ReplicaSet | Kind::Job) && meta.controller().is_some() {
            return None;
        }

        let member = Member { app: AppId::of(meta), name: meta.name.clone(), kind: kind.name().to_owned() };
        Some(WorkloadFacts { member, demand: demand(kind, workload) })
    }
}

fn demand(kind: Kind, workload: &Object) -> Demand {
    let Some((_, wanted)) = pod_counts(kind, workload) else { return Demand::Complete };
    let status = &workload.to_json()["status"];

    match Sleeping::of(status).map(|sleeping| sleeping.state) {
        _ if wanted == 0 && workload.meta().annotations.contains_key(STOP_ANNOTATION) => Demand::Stopped,
        _ if wanted == 0 => Demand::Nothing,
        _ if CannotWake::while_down(status).is_some() => Demand::CannotWake,
        Some(sleep::State::WakeFailed) => Demand::CannotWake,
        Some(state) if state.is_asleep() || state.is_down() || state.is_stopping() => Demand::Asleep,
        _ => Demand::Serve,
    }
}

/// The ready and desired pod counts. `None` for kinds whose pods run to completion.
pub fn pod_counts(kind: Kind, object: &Object) -> Option<(i64, i64)> {
    macro_rules! replicas {
        ($kind:ident) => {{
            let $kind { spec, status, .. } = $kind::of(object);
            Some((status.ready_replicas, spec.replicas))
        }};
    }

    match kind {
        Kind::Deployment => replicas!(Deployment),
        Kind::StatefulSet => replicas!(StatefulSet),
        Kind::ReplicaSet => replicas!(ReplicaSet),
        Kind::ReplicationController => replicas!(ReplicationController),
        Kind::DaemonSet => {
            let status = DaemonSet::of(object).status;
            Some((status.number_ready, status.desired_number_scheduled))
        }
        _ => None,
    }
}

/// A pod that is meant to serve.
#[derive(Debug, Clone)]
pub struct PodFacts {
    pub(super) member: Member,
    pub(super) state: State,
    /// The reason code of its diagnosis.
    pub(super) reason: &'static str,
    /// The images of its started containers, such as `postgres:16@0123456789ab`.
    pub(super) versions: Vec<String>,
}

impl PodFacts {
    /// `None` for a pod that has ended, is being deleted, or does a one-off task.
    pub fn of(pod: &Pod) -> Option<PodFacts> {
        let app = AppId::of(pod.meta());
        let workload = placement::workload_kind_and_name(pod);
        let is_compose_run = workload.is_none() && app.is_project;
        let (kind, name) = workload.unwrap_or((Kind::Pod.name(), pod.name()));
        if pod.is_terminal() || pod.is_terminating() || is_compose_run || kind == Kind::Job.name() {
            return None;
        }

        let diagnosis = diagnose(pod, &Context::default());
        if diagnosis.cause == Cause::Working {
            return None;
        }

        Some(PodFacts {
            member: Member { app, name: name.to_owned(), kind: kind.to_owned() },
            state: diagnosis.state(),
            reason: diagnosis.reason(),
            versions: versions(pod),
        })
    }
}

/// They come from the pod, because after a rollback its workload's template has the version that failed.
fn versions(pod: &Pod) -> Vec<String> {
    let pins = ImagePins::proven_by([(pod, "")]);
    let spec = pod.spec();
    let sidecars = spec.init_containers.iter().filter(|container| container.is_sidecar());

    let mut versions = Vec::new();
    for container in spec.containers.iter().chain(sidecars) {
        let reference = without_digest(&container.image);
        versions.extend(pins.get(reference).map(|pin| format!("{reference}@{}", guarded_rollout::version(pin))));
    }
    versions
}
