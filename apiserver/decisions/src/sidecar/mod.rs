//! Decides which containers Sidecar and ClusterSidecar objects inject into a pod. The API types call an injected
//! sidecar a `helper` (`PodSidecar`, `spec.helpers`). Their rollouts are in the controllers crate.

pub mod first_pod;
pub mod history;
pub mod selection;
pub mod steps;
pub mod versions;

use minipod_proto::{
    Kind,
    v1::{Object, Pod, Time},
};

use self::versions::InjectionBlocker;
pub use self::{
    history::record_spec,
    selection::{Injector, Injectors, sort_by_precedence},
};
use crate::rollout_analysis::FailureCause;

/// A change that the API server could not perform.
#[derive(Debug, Clone)]
pub struct FailedSidecarChange {
    /// The revision that the pod was to get.
    pub revision: i64,
    /// The cause.
    pub blocker: InjectionBlocker,
    /// Whether admission refuses the pod only with this revision.
    pub blames_revision: bool,
    /// The time of the attempt.
    pub at: Time,
}

/// The input of an admission dry run that finds out whether a new pod is rejected only because of a Sidecar revision.
#[derive(Debug)]
pub struct TemplateTrial {
    /// The pod with the revision.
    pub with: Pod,
    /// The pod as it would be after a rollback.
    pub without: Pod,
    /// Whether the quotas must have capacity for the pod. Otherwise it would replace a pod that they count already.
    pub needs_quota: bool,
    /// The workload or the pod that the result is about.
    pub subject: TrialSubject,
}

impl TemplateTrial {
    /// The failure of a revision that is to blame for this admission error.
    pub fn failure(&self, refusal: &str) -> FailureCause {
        FailureCause::quoting(format!("admission refuses {} with it", self.subject.name), refusal)
    }
}

/// The subject of a dry run: a workload at one resourceVersion, or a pod that represents future pods like it.
#[derive(Debug)]
pub struct TrialSubject {
    /// The uid of the workload or the pod.
    pub uid: String,
    /// Waking a scaled-to-zero workload changes its status, so the dry run is repeated when it matters.
    pub resource_version: String,
    /// The name for messages.
    pub name: String,
}

impl TrialSubject {
    /// The current state of a workload.
    pub fn of_workload(kind: Kind, workload: &Object) -> TrialSubject {
        let meta = workload.meta();
        let name = format!("the pods of {kind} {}", workload.key());
        TrialSubject { uid: meta.uid.clone(), resource_version: meta.resource_version.clone(), name }
    }
}
