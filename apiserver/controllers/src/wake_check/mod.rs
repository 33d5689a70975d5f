//! Checks whether the pods of a workload that scales to zero (sleep depth `Stop`) could run again, without starting
//! them.
//!
//! The API server runs [`CheckedWorkload::next_pods`] through admission, passes the result to
//! [`CheckedWorkload::find`], and executes [`CheckedWorkload::plan`]. The workload's controller then acts on the
//! `CannotWake` condition. When in doubt, the check reports nothing: a failed wake reveals the remaining cases.
//!
//! A rollout that must stop its old pod first looks for the same obstacles (`deployment/preflight.rs`).

mod placement;
#[cfg(test)]
mod tests;

use minipod_api_types::{ReplicaSet, StatefulSet};
use minipod_proto::{
    Kind, Resource, claims, injected_sidecars,
    sleep::{CannotWake, Depth, Obstacle, Sleeping, State},
    v1::{Object, Pod, Time},
};
pub use placement::HasCapacity;

use crate::{
    ClusterView, ControllerPlan, PlanContext, PlannedWrite, SharedObject, needed_config,
    owner::{StoredDocument, name_with_suffix},
    quota, sleep,
    sources::{CopiesOfSet, reconcile_pins},
    stateful_set,
    workload::ReconciledObject,
};

/// How many pods of a StatefulSet are checked. Each goes through the admission webhooks.
const MAX_PODS: usize = 16;

/// An obstacle to waking, with its message.
pub type WakeFinding = (Obstacle, String);

/// A workload that needs the check: it is stopped, is about to stop, or has a finding that may be resolved.
pub struct CheckedWorkload {
    workload: StoredDocument,
    state: State,
    stored: Option<CannotWake>,
}

impl CheckedWorkload {
    /// `None` for any other object.
    #[must_use]
    pub fn of(object: SharedObject) -> Option<CheckedWorkload> {
        sleep::settings_of(object.meta()).filter(|settings| settings.depth == Depth::Stop)?;
        let workload = StoredDocument::of(object).filter(|workload| !workload.is_terminating())?;
        let state = Sleeping::of(workload.status_json())?.state;
        let stored = CannotWake::of(workload.status_json());
        (state.is_stopping() || stored.is_some()).then_some(CheckedWorkload { workload, state, stored })
    }

    /// The Deployment or the StatefulSet.
    #[must_use]
    pub fn object(&self) -> &Object {
        &self.workload.object
    }

    /// Whether the controller may delete the pods with its next plan.
    #[must_use]
    pub fn is_about_to_stop(&self) -> bool {
        self.state == State::FallingAsleep && self.stored.is_none()
    }

    /// The pods as their controller would create them. One pod represents all pods of a Deployment.
    #[must_use]
    pub fn next_pods(&self, context: &PlanContext) -> Vec<Pod> {
        let unused = &mut ControllerPlan::default();
        if self.workload.kind == Kind::StatefulSet {
            let set = StoredDocument::of(self.workload.object.clone())
                .and_then(|set| ReconciledObject::<StatefulSet>::read(set, unused));
            return set.map(|set| stateful_set::first_pods(&set, MAX_PODS, context)).unwrap_or_default();
        }

        let sets =
            ReconciledObject::<ReplicaSet>::read_all(self.workload.children(context.view, Kind::ReplicaSet), unused);
        let scaled_up = sets.iter().flatten().filter(|set| set.spec().replicas > 0);
        scaled_up.filter_map(|set| next_pod_of(set, context.view)).collect()
    }

    /// The first obstacle for the `admitted` pods: [`CheckedWorkload::next_pods`] after admission.
    #[must_use]
    pub fn find(&self, admitted: &[Pod], view: &dyn ClusterView, has_capacity: HasCapacity<'_>) -> Option<WakeFinding> {
        find_obstacle(&self.workload, admitted, self.state.is_down(), view, has_capacity)
    }

    /// The write and the event for a finding. The plan is empty if the status has the finding already.
    #[must_use]
    pub fn plan(&self, finding: Option<WakeFinding>, now: Time) -> ControllerPlan {
        let mut plan = ControllerPlan::default();
        // That cause belongs to the workload's controller, and only a ready pod clears it.
        let stored = self.stored.as_ref().filter(|it| it.cause != Obstacle::NoReadyPod);
        if stored.map(|it| (it.cause, it.message.clone())) == finding {
            return plan;
        }

        let found = finding.map(|(cause, message)| CannotWake { cause, since: now, message });
        let effect = if self.state.is_down() { "it cannot wake" } else { "it stays awake, because it could not wake" };
        plan.warning = found.as_ref().map(|it| (CannotWake::CONDITION, format!("{effect}: {}", it.message)));
        let changed = sleep::with_conditions(&self.workload, now, |all| sleep::set_cannot_wake(all, found.as_ref()));
        plan.writes.push(PlannedWrite::Status(changed));
        plan
    }
}

/// The pod that a ReplicaSet would create now.
pub(crate) fn next_pod_of(set: &StoredDocument, view: &dyn ClusterView) -> Option<Pod> {
    let unused = &mut ControllerPlan::default();
    let pins = reconcile_pins(set, view, unused)?;
    let mut pod = CopiesOfSet::of(set, view).new_pod(&pins, view, unused)?;
    // Admission errors contain the pod's name, so a random name would change them each time.
    pod.meta_mut().name = name_with_suffix(set.name(), "xxxxx", 63);
    Some(pod)
}

/// The first obstacle for the `admitted` pods of a workload, if they replace its present ones. Unless
/// `one_node_suffices`, every node that they may get must be able to obtain their images.
pub(crate) fn find_obstacle(
    workload: &StoredDocument,
    admitted: &[Pod],
    one_node_suffices: bool,
    view: &dyn ClusterView,
    has_capacity: HasCapacity<'_>,
) -> Option<WakeFinding> {
    let present = present_pods(workload, view);
    let quotas = view.list(Kind::ResourceQuota, &workload.meta().namespace);
    let first = admitted.first()?;
    let refusal = quotas.iter().find_map(|it| quota::refusal_of_successor(it, &present, first, view));
    refusal.map(|why| refused(&why)).or_else(|| {
        admitted.iter().find_map(|pod| {
            let essential = essential_part(pod);
            let search = placement::NodeSearch {
                pod,
                essential: &essential,
                present: &present,
                one_node_suffices,
                view,
                has_capacity,
            };
            let missing = needed_config::missing(&essential, view).map(|message| (Obstacle::Config, message));
            missing.or_else(|| missing_claim(workload, pod, view)).or_else(|| search.blocker())
        })
    })
}

/// The existing pods of a workload, whose capacity and quota the next ones will take over.
pub(crate) fn present_pods(workload: &StoredDocument, view: &dyn ClusterView) -> Vec<SharedObject> {
    let mut all = view.dependents(&workload.meta().uid);
    let of_sets: Vec<SharedObject> = all.iter().flat_map(|set| view.dependents(&set.meta().uid)).collect();
    all.extend(of_sets);
    all.retain(|it| it.as_pod().is_some_and(|pod| pod.namespace() == workload.meta().namespace));
    all
}

fn missing_claim(workload: &StoredDocument, pod: &Pod, view: &dyn ClusterView) -> Option<WakeFinding> {
    // A StatefulSet recreates the PVCs named `TEMPLATE-POD`.
    let is_made = |name: &str| name.strip_suffix(pod.name()).is_some_and(|stem| stem.ends_with('-'));
    let exists = |name: &str| view.get(Kind::PersistentVolumeClaim, &workload.key_of(name)).is_some();
    let name = claims::of_pod(pod).into_iter().find(|name| !exists(name) && !is_made(name))?;
    Some((Obstacle::Claim, format!("the claim {name} does not exist")))
}

/// The finding for a pod that admission rejects.
#[must_use]
pub fn refused(why: &str) -> WakeFinding {
    /// A webhook's message may be of any length.
    const MAX_CHARS: usize = 1_024;
    let why: String = why.chars().take(MAX_CHARS).collect();
    (Obstacle::Admission, format!("the API server refuses its pod: {why}"))
}

/// The pod without its optional injected sidecars (`helpers`), which it does not need to start.
fn essential_part(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    injected_sidecars::edit(&mut pod, |sidecars| sidecars.retain(|sidecar| sidecar.required));
    pod
}
