//! Finds the app that the [trial](minipod_api_types::update_trial) of an automatic update keeps closed.
//!
//! A namespace has at most one, because the trial's NetworkPolicy has a fixed name. That policy leads to the updated
//! Deployment, which has the state. Deleting either of them therefore opens the app.

use minipod_api_types::{
    image_updates::UpdateRecord,
    update_trial::{Trial, TrialMember, TrialPhase},
};
use minipod_proto::{
    Kind, Resource,
    policies::{TRIAL_LABEL, TRIAL_POLICY},
    v1::{ObjectMeta, Pod, Time},
};

use crate::{ClusterView, ControllerPlan, PlanContext, SharedObject, owner::top_workload};

/// The first cluster level with trials. An earlier agent would take their policy for an ordinary one.
pub const LEVEL: i32 = 2;
/// How often the controllers that wait for a trial look at it. Clients wait meanwhile.
const POLL_INTERVAL_MS: i64 = 100;

/// The policy of a namespace's trial.
pub fn policy(namespace: &str, view: &dyn ClusterView) -> Option<SharedObject> {
    view.get(Kind::NetworkPolicy, &format!("{namespace}/{TRIAL_POLICY}"))
}

/// Requests another reconcile pass soon. A trial's progress triggers none.
pub fn poll(context: &PlanContext, plan: &mut ControllerPlan) {
    plan.wake_at(Time::from_unix_ms(context.now.unix_ms() + POLL_INTERVAL_MS));
}

/// An app whose trial has begun, and whose policy still exists.
pub struct ClosedApp {
    /// The updated Deployment.
    pub deployment: SharedObject,
    /// The value of [`TRIAL_LABEL`].
    pub update_id: String,
    /// The name of the ReplicaSet from before the update.
    pub old_set: String,
    /// The state.
    pub trial: Trial,
}

impl ClosedApp {
    /// The closed app of a namespace.
    pub fn in_namespace(namespace: &str, view: &dyn ClusterView) -> Option<ClosedApp> {
        let policy = policy(namespace, view)?;
        let owner = policy.meta().controller()?;
        let deployment = view.get(Kind::Deployment, &format!("{namespace}/{}", owner.name))?;
        if deployment.meta().deletion_timestamp.is_some() {
            return None;
        }

        // An unreadable record is a problem of its own.
        let update = UpdateRecord::of(deployment.meta()).ok()??.pending?;
        let trial = update.trial.filter(|trial| trial.policy_uid == policy.meta().uid)?;
        Some(ClosedApp { deployment, update_id: update.id, old_set: update.base, trial })
    }

    /// The member that owns a pod.
    pub fn member_of(&self, pod: &ObjectMeta, view: &dyn ClusterView) -> Option<&TrialMember> {
        self.trial.member(&top_workload(pod, view)?.uid)
    }

    /// Whether a pod has started in this trial, and is behind its policy.
    #[must_use]
    pub fn has_started(&self, pod: &ObjectMeta) -> bool {
        pod.labels.get(TRIAL_LABEL) == Some(&self.update_id)
    }

    /// The members' pods that have not terminated, each with the uid of its member.
    pub fn pods(&self, view: &dyn ClusterView) -> Vec<(&str, SharedObject)> {
        let listed = view.list(Kind::Pod, &self.deployment.meta().namespace);
        let alive = listed.into_iter().filter(|object| object.as_pod().is_some_and(|pod| !pod.is_terminal()));
        alive.filter_map(|pod| Some((self.member_of(pod.meta(), view)?.uid.as_str(), pod))).collect()
    }
}

/// Why no user may run a command in a pod, copy into it or connect to it through the API server. A failure of the
/// trial would discard what they write.
pub fn entry_refusal(pod: &Pod, view: &dyn ClusterView) -> Option<String> {
    let app = ClosedApp::in_namespace(pod.namespace(), view)?;
    if app.trial.phase == TrialPhase::Open || !app.has_started(pod.meta()) {
        return None;
    }

    Some(format!(
        "pod {} admits nobody until the automatic update of deployment/{} has ended, because a failure discards its \
         writes: try again, or read its logs",
        pod.key(),
        app.deployment.meta().name
    ))
}

/// Why no user may change the spec of a workload. That would end the trial, and leave the untested version with the
/// data that it has changed. Before the app has stopped, such a change only cancels the update.
pub fn change_refusal(workload: &ObjectMeta, view: &dyn ClusterView) -> Option<String> {
    let app = ClosedApp::in_namespace(&workload.namespace, view)?;
    let phase = app.trial.phase;
    if phase.has_old_pods() || phase == TrialPhase::Open || app.trial.member(&workload.uid).is_none() {
        return None;
    }

    Some(format!(
        "{} cannot change during the automatic update of deployment/{} ({}): try again after it. To take over, which \
         gives up the return of the data, first delete networkpolicy/{TRIAL_POLICY}",
        workload.name,
        app.deployment.meta().name,
        phase.activity()
    ))
}
