//! Decides when a Deployment or a StatefulSet sleeps, and what that means for its pods and Services.
//! `docs/design/sleep.md` has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `state.rs` | decides the next state of a workload |
//! | `services.rs` | finds the Services of a workload, and the workloads of a Service |
//! | `refusal.rs` | decides whether a workload may sleep |
//! | `wake.rs` | decides whether a waiting connection wakes a workload |
//! | `triggers.rs` | says which objects need a new plan |

mod refusal;
mod services;
mod state;
#[cfg(test)]
mod tests;
pub(crate) mod triggers;
mod wake;

use minipod_kube_schema::dormant::is_enforced;
use minipod_proto::{
    Kind, Resource,
    sleep::{CONDITION, Depth, OF_POD, PodSleep, Settings, Sleeping, State},
    v1::{Object, ObjectMeta, Pod},
};
pub(crate) use services::Stopping;
pub(crate) use state::{Rollout, is_waking, next_condition};
pub use wake::{Wake, decide as decide_wake, woken};

use crate::{Change, Plan, SharedObject, View, conditions::Conditions, owner::Owner, pods};

/// The kinds that can sleep.
const KINDS: [Kind; 2] = [Kind::Deployment, Kind::StatefulSet];

/// `None` if the workload does not ask for sleep.
fn settings_of(meta: &ObjectMeta) -> Option<Settings> {
    Settings::read(&meta.annotations).ok()?.filter(|_| is_enforced(meta))
}

/// Writes the condition `Sleeping`, or removes it.
pub(crate) fn set_condition(conditions: &mut Conditions, sleeping: Option<&Sleeping>) {
    match sleeping {
        Some(Sleeping { state, since, message }) => {
            let status = if state.is_asleep() { "True" } else { "False" };
            conditions.set_since(CONDITION, status, state.reason(), message, *since);
        }
        None => conditions.remove(CONDITION),
    }
}

/// Whether a workload lacks running pods only because of its sleep.
pub(crate) fn rests(workload: &Owner) -> bool {
    let state = settings_of(workload.meta()).and_then(|_| Sleeping::of(workload.status())).map(|it| it.state);
    matches!(state, Some(State::Frozen | State::FallingAsleep | State::Stopped | State::Waking))
}

/// The effect of a workload's stored state on its pods.
#[derive(Default)]
pub(crate) struct Order {
    /// Whether the workload must have no pods.
    pub is_stopped: bool,
    /// The value of [`OF_POD`].
    annotation: Option<String>,
}

impl Order {
    pub fn of(workload: &Owner, view: &dyn View) -> Order {
        let Some(Settings { after_s, depth, .. }) = settings_of(workload.meta()) else { return Order::default() };
        let state = Sleeping::of(workload.status()).map_or(State::RollingOut, |it| it.state);
        if state == State::Refused {
            return Order::default();
        }
        let ports = if depth == Depth::Stop { services::target_ports(workload, view) } else { Vec::new() };
        let sleep = PodSleep { after_seconds: (state != State::RollingOut).then_some(after_s), depth, ports };
        Order { is_stopped: depth == Depth::Stop && state == State::Stopped, annotation: Some(sleep.to_annotation()) }
    }

    /// A ReplicaSet follows its Deployment without a write between them, so that a wake takes less time.
    pub fn of_replica_set(set: &Owner, view: &dyn View) -> Order {
        let deployment = set.meta().controller().and_then(|owner| {
            let found = view.get(Kind::Deployment, &set.key_of(&owner.name))?;
            (found.meta().uid == owner.uid && settings_of(found.meta()).is_some()).then_some(found)
        });
        deployment.and_then(Owner::of).map(|deployment| Order::of(&deployment, view)).unwrap_or_default()
    }

    /// Gives a new pod its annotation.
    pub fn mark(&self, mut pod: Pod) -> Pod {
        Change::Annotate(OF_POD, self.annotation.clone()).apply(pod.meta_mut());
        pod
    }

    /// Plans to correct the annotation of the pods that stay.
    pub fn mark_all(&self, owned: &[SharedObject], plan: &mut Plan) {
        let is_outdated = |pod: &Object| pod.meta().annotations.get(OF_POD) != self.annotation.as_ref();
        for (object, pod) in pods::pods(owned) {
            if !self.is_stopped && pods::is_active(pod) && is_outdated(object) {
                plan.change(object, Change::Annotate(OF_POD, self.annotation.clone()));
            }
        }
    }
}
