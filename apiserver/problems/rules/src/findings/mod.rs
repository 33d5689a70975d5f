//! Extracts *findings*, bad states that become problems if they last, from the status of a single object. These rules
//! read no other object and no clock, so the tracker caches their results until the object changes.

mod cluster;
mod image_updates;
mod jobs;
mod sidecars;
mod workloads;

use minipod_api_types::SharedObject;
use minipod_decisions::owner::StoredDocument;
use minipod_proto::{
    Kind,
    v1::{Time, object},
};

pub(crate) use self::workloads::PodCounts;
use crate::{Problem, ProblemKind, ProblemObject};

/// The kinds that these rules read.
pub(crate) const KINDS: [Kind; 12] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Job,
    Kind::CronJob,
    Kind::Sidecar,
    Kind::ClusterSidecar,
    Kind::APIService,
    Kind::Namespace,
    Kind::AlarmTarget,
];

/// The relation of a finding to the symptoms of the object's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The finding explains them.
    Cause,
    /// The finding explains why pods are missing, but not the state of the others.
    Refusal,
    /// The symptoms explain the finding, and so does a lost node.
    Effect,
    /// The finding is shown as pending, and never becomes a lasting problem.
    Transient,
    /// The finding is a separate problem.
    Independent,
    /// The finding never becomes a problem, because a node has that problem. It is shown only as an early report, in
    /// `minictl check`.
    OfNode,
}

/// A bad state of an object.
#[derive(Clone)]
pub(crate) struct Finding {
    pub problem: Problem,
    pub since: Option<Time>,
    /// The start of a broader state, used in place of a missing `since` in a tracker's first evaluation.
    pub likely_since: Option<Time>,
    /// The start of an earlier state that belongs to the same problem, such as the first failed run of a CronJob.
    pub first_since: Option<Time>,
    pub relation: Relation,
}

impl Finding {
    pub fn new(kind: ProblemKind, object: ProblemObject, cause: &str, since: Option<Time>) -> Finding {
        let relation = match kind {
            ProblemKind::ReleaseFailed | ProblemKind::JobFailed | ProblemKind::JobRetrying => Relation::Cause,
            ProblemKind::CannotCreatePods => Relation::Refusal,
            ProblemKind::NoReadyPod | ProblemKind::CannotWake => Relation::Effect,
            _ => Relation::Independent,
        };

        let command = object.command("why");
        Finding {
            problem: Problem::new(kind, object, cause, command),
            since,
            likely_since: None,
            first_since: None,
            relation,
        }
    }

    pub fn of_refusal(workload: ProblemObject, why: &str, since: Option<Time>) -> Finding {
        Finding::new(ProblemKind::CannotCreatePods, workload, &format!("the API server refuses its pods: {why}"), since)
    }
}

/// The findings of one object.
pub(crate) fn of(kind: Kind, object: &SharedObject) -> Vec<Finding> {
    let subject = ProblemObject::of(kind, object.meta());
    if let Some(object::Kind::Namespace(namespace)) = &object.kind {
        return cluster::of_namespace(namespace, subject).into_iter().collect();
    }

    let parent = subject.parent(object.meta());
    // A Deployment repeats the state of its ReplicaSets.
    if object.meta().deletion_timestamp.is_some() || (kind == Kind::ReplicaSet && parent.is_some()) {
        return Vec::new();
    }

    let Some(stored) = StoredDocument::of(object.clone()) else { return Vec::new() };
    let of_updates = image_updates::of_record(kind, object.meta());
    let finding = match kind {
        Kind::Job => jobs::of_job(object, parent.unwrap_or(subject)),
        Kind::CronJob => jobs::of_cron_job(object, subject),
        Kind::Sidecar | Kind::ClusterSidecar => sidecars::of_sidecar(object, subject),
        Kind::APIService => cluster::of_api_service(&stored, subject),
        Kind::AlarmTarget => cluster::of_alarm_target(object, subject),
        _ => return [workloads::of_workload(&stored, &subject), of_updates].concat(),
    };
    finding.into_iter().chain(of_updates).collect()
}
