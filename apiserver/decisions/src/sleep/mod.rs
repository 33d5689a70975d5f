//! *Sleep* pauses an idle Deployment or StatefulSet (depth `Freeze`) or scales it to zero (depth `Stop`). This module
//! decides what that means for its pods and Services, and what wakes it. `docs/design/sleep.md` has the rationale.
//!
//! | file | what it does |
//! |---|---|
//! | `status.rs` | writes the conditions of a workload |
//! | `requests.rs` | changes the status for a wake-up, a keep-awake request or a denied connection |
//! | `services.rs` | finds the workloads of a Service that may sleep, and their target ports |
//! | `wake.rs` | decides whether a waiting connection wakes a workload |
//! | `ignored.rs` | decides which connections and requests do not count as activity |
//! | `client_names.rs` | finds display names for a pod's clients |

mod client_names;
pub mod ignored;
mod requests;
mod services;
mod status;
mod wake;

pub use client_names::{name_client, name_of};
use minipod_api_types::{Deployment, DeploymentStrategyType, Service};
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    claims,
    sleep::{CannotWake, Depth, Hold, OF_POD, PodSleep, Settings, Sleeping, State, WAKE_TIMEOUT},
    sleep_ignore::Ignored,
    templates::{self, SLEEPING_KINDS as KINDS},
    v1::{Object, ObjectMeta, Pod},
};
pub use requests::{kept_awake, with_conditions, with_denial, woken};
pub use services::{ScaleToZeroWorkload, workloads_of};
pub use status::{SleepStatus, set_cannot_wake};
pub use wake::{WakeDecision, decide as decide_wake, decide_for_gateway, denies_gateways};

use crate::{ClusterView, ControllerPlan, MetadataChange, SharedObject, owner::StoredDocument, pods};

/// The annotation of a pod that sleep has deleted, and that must be gone before its successor starts.
const SUCCESSOR_WAITS: &str = "minipod.dev/successor-waits";

/// `None` if the workload has not enabled sleep.
pub fn settings_of(meta: &ObjectMeta) -> Option<Settings> {
    Settings::read(&meta.annotations).ok()?
}

/// Whether an annotation of a workload is about its sleep.
pub fn is_setting(annotation: &str) -> bool {
    annotation.starts_with("minipod.dev/sleep-") || annotation == WAKE_TIMEOUT
}

/// Whether a workload lacks running pods only because of its sleep.
pub fn is_down_for_sleep(workload: &StoredDocument) -> bool {
    let state = settings_of(workload.meta()).and_then(|_| Sleeping::of(workload.status_json())).map(|it| it.state);
    matches!(state, Some(State::Frozen | State::FallingAsleep | State::Stopped | State::Waking))
}

/// Whether new pods must wait for one that sleep has deleted. A StatefulSet always does, because it reuses pod names.
pub fn awaits_predecessor(owned: &[SharedObject]) -> bool {
    pods::pods(owned).any(|(_, pod)| pods::is_stopping(pod) && pod.meta().annotations.contains_key(SUCCESSOR_WAITS))
}

/// Whether a Service lacks endpoints only because its workload sleeps, or is about to wake.
#[must_use]
pub fn explains_lack_of_pods(service: &str, view: &dyn ClusterView) -> bool {
    let Some(service) = view.get_typed::<Service>(service) else { return false };
    ScaleToZeroWorkload::behind(&service, view).iter().any(ScaleToZeroWorkload::is_asleep)
}

/// The effect of a workload's stored sleep state on its pods.
#[derive(Default)]
pub struct SleepEffect {
    /// Whether the workload must have no pods.
    pub is_stopped: bool,
    /// Whether the next pods could not run, so that a stopped workload must not count as ready.
    pub cannot_wake: bool,
    /// The value of the pod annotation [`OF_POD`], which passes the sleep settings to the node.
    annotation: Option<String>,
    /// Whether old and new pods must not run together: they share a PersistentVolumeClaim (PVC), or the strategy is
    /// Recreate.
    is_exclusive: bool,
}

impl SleepEffect {
    /// The effect on the pods of a Deployment or a StatefulSet.
    pub fn of(workload: &StoredDocument, view: &dyn ClusterView) -> SleepEffect {
        SleepEffect::on_pods_of(workload, workload, view)
    }

    /// `pod_owner` is the `workload` itself, or one of its ReplicaSets.
    fn on_pods_of(pod_owner: &StoredDocument, workload: &StoredDocument, view: &dyn ClusterView) -> SleepEffect {
        let Some(Settings { after_s, depth, .. }) = settings_of(workload.meta()) else { return SleepEffect::default() };
        let state = Sleeping::of(workload.status_json()).map_or(State::RollingOut, |it| it.state);
        if state == State::Refused {
            return SleepEffect::default();
        }

        let ports = services::target_ports(pod_owner, view);
        // With `Stop`, the controller itself honors a keep-awake request (`Hold`), and the node speeds up only the
        // start of a pod whose `after_seconds` is set.
        let may_sleep =
            state != State::RollingOut && (depth == Depth::Stop || Hold::of(workload.status_json()).is_none());
        let ignored = Ignored::of(workload.meta());
        let sleep = PodSleep { after_seconds: may_sleep.then_some(after_s), depth, ports, ignored };
        let is_stopped = depth == Depth::Stop && state == State::Stopped;
        let has_claims = || templates::pod_of(&workload.object).is_some_and(|pod| !claims::of_pod(&pod).is_empty());
        let strategy = workload.object.content::<Deployment>().map(|deployment| &deployment.spec.strategy);
        let recreates = strategy.is_some_and(|strategy| strategy.r#type == DeploymentStrategyType::Recreate);
        SleepEffect {
            is_stopped,
            cannot_wake: CannotWake::of(workload.status_json()).is_some(),
            annotation: Some(sleep.to_annotation()),
            is_exclusive: is_stopped && workload.kind == Kind::Deployment && (recreates || has_claims()),
        }
    }

    /// A ReplicaSet reads its Deployment's sleep state directly. This saves a write, so waking is faster.
    pub fn of_replica_set(set: &StoredDocument, view: &dyn ClusterView) -> SleepEffect {
        let deployment = set.meta().controller().and_then(|owner| {
            let found = view.get(Kind::Deployment, &set.key_of(&owner.name))?;
            (found.meta().uid == owner.uid && settings_of(found.meta()).is_some()).then_some(found)
        });
        let deployment = deployment.and_then(StoredDocument::of);
        deployment.map(|deployment| SleepEffect::on_pods_of(set, &deployment, view)).unwrap_or_default()
    }

    /// Gives a new pod its annotation.
    pub fn mark(&self, mut pod: Pod) -> Pod {
        MetadataChange::Annotate(OF_POD, self.annotation.clone()).apply(pod.meta_mut());
        pod
    }

    /// Plans to correct the annotations of the pods. The plan's deletions come after that.
    pub fn mark_all(&self, owned: &[SharedObject], plan: &mut ControllerPlan) {
        let is_outdated = |pod: &Object| pod.meta().annotations.get(OF_POD) != self.annotation.as_ref();
        for (object, pod) in pods::pods(owned) {
            if pods::is_active(pod) && self.is_exclusive && !object.meta().annotations.contains_key(SUCCESSOR_WAITS) {
                plan.change(object, MetadataChange::Annotate(SUCCESSOR_WAITS, Some("true".to_owned())));
            } else if pods::is_active(pod) && !self.is_stopped && is_outdated(object) {
                plan.change(object, MetadataChange::Annotate(OF_POD, self.annotation.clone()));
            }
        }
    }
}
