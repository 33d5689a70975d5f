//! Orders a rollout under the [one-writer rule](minipod_volume_binding::writers): the new pod passes its
//! [preflight check](super::preflight), the old pod stops, and only then is the new one created.

use std::collections::BTreeMap;

use minipod_proto::{Kind, templates};
use minipod_volume_binding::writers::{self, NEXT_POD_WAITING};

use super::{
    StoredDeployment, StoredReplicaSet,
    guarded::{GuardedRollout, PULLED_ON},
    has_pods,
    preflight::{Preflight, PreflightState},
};
use crate::{Conditions, ControllerPlan, PlanContext, one_writer, pods};

/// The reasons of the condition [`NEXT_POD_WAITING`]. [`BLOCKED`] is also that of a warning event.
const PREPARING: &str = "Preparing";
const BLOCKED: &str = "NextPodBlocked";
const OLD_POD_RUNNING: &str = "OldPodRunning";

/// What the rule means for one reconcile pass of a Deployment. The default leaves everything to its strategy.
#[derive(Default)]
pub(super) struct Handover {
    /// Whether the old pods must be gone before the new ReplicaSet grows, as with the strategy `Recreate`.
    pub stops_first: bool,
    /// Whether the old pods stay for now, because the new pod has not passed its check.
    pub keeps_old_pods: bool,
    /// The node that has pulled the new pod's images, if the scheduler could choose another one.
    pulled_on: Option<String>,
    /// The reason and the message of the condition.
    wait: Option<(&'static str, String)>,
}

impl Handover {
    /// `new` is the index of the new ReplicaSet, if it exists.
    pub fn of(
        deployment: &StoredDeployment,
        sets: &[StoredReplicaSet],
        new: Option<usize>,
        release: Option<&GuardedRollout>,
        context: &PlanContext,
        plan: &mut ControllerPlan,
    ) -> Handover {
        if !one_writer::applies_to(deployment) {
            return Handover::default();
        }

        let is_paused = deployment.spec().paused;
        let rollback_target = release.and_then(|release| release.rollback_target(sets, is_paused));
        let target = rollback_target.or(new).map(|index| &sets[index]);
        // A revision that has failed must not stop the pod of a good one.
        let is_held = rollback_target.is_none() && release.is_some_and(|release| release.phase().has_failed());
        let rivals = if is_held { Vec::new() } else { rival_sets(deployment, sets, target, context) };

        let mut handover = Handover { stops_first: !rivals.is_empty(), ..Handover::default() };
        if !rivals.iter().any(|set| set.spec().replicas > 0) {
            let growing = target.filter(|set| !is_held || set.spec().replicas > 0);
            let message = growing.and_then(|set| describe_predecessor(deployment, set, context, plan));
            handover.wait = message.map(|message| (OLD_POD_RUNNING, message));
            return handover;
        }

        // A guarded rollout decides by itself when its old pods may stop. Only its obstacle is needed here.
        let needs_check = !is_paused && release.is_none_or(GuardedRollout::awaits_preflight);
        match target {
            Some(set) if needs_check => {
                let preflight = Preflight { deployment, set, pulls_images: release.is_none(), context };
                handover.apply(preflight.run(plan));
            }
            Some(_) => {}
            None => handover.keeps_old_pods = true,
        }

        handover
    }

    fn apply(&mut self, state: PreflightState) {
        let (reason, cause) = match state {
            PreflightState::Passed { pulled_on } => {
                self.pulled_on = pulled_on;
                return;
            }
            PreflightState::Running(activity) => (PREPARING, activity),
            PreflightState::Blocked(obstacle) => (BLOCKED, obstacle.message),
        };

        self.keeps_old_pods = true;
        self.wait = Some((reason, format!("the old pod keeps running until the new one can start: {cause}")));
    }

    /// Sets or removes the condition, and warns once of each obstacle.
    pub fn report(&self, conditions: &mut Conditions, plan: &mut ControllerPlan) {
        let Some((reason, message)) = &self.wait else { return conditions.remove(NEXT_POD_WAITING) };

        if *reason == BLOCKED && conditions.message(NEXT_POD_WAITING) != message {
            plan.warning.get_or_insert((BLOCKED, message.clone()));
        }
        conditions.set(NEXT_POD_WAITING, "True", reason, message);
    }

    /// Lets the first pod of an unguarded new ReplicaSet prefer the node that has pulled its images.
    pub fn note_pulled_node(&self, set: &StoredReplicaSet, is_new: bool, annotations: &mut BTreeMap<String, String>) {
        if !is_new || set.status().ready_replicas > 0 {
            annotations.remove(PULLED_ON);
        } else if let Some(node) = &self.pulled_on {
            annotations.insert(PULLED_ON.to_owned(), node.clone());
        }
    }
}

/// The other ReplicaSets whose present or future pods write to storage that a pod of `target` must have to itself.
/// Without a target, the Deployment's template counts.
pub(super) fn rival_sets<'a>(
    deployment: &StoredDeployment,
    sets: &'a [StoredReplicaSet],
    target: Option<&StoredReplicaSet>,
    context: &PlanContext,
) -> Vec<&'a StoredReplicaSet> {
    let mut rivals: Vec<&StoredReplicaSet> = sets
        .iter()
        .filter(|set| one_writer::applies_to(deployment) && target.is_none_or(|target| target.name() != set.name()))
        .filter(|set| set.spec().replicas > 0 || has_pods(set, context))
        .collect();
    if rivals.is_empty() {
        return rivals;
    }

    let Some(mut next) = templates::pod_of(target.map_or(&deployment.object, |set| &set.object)) else {
        return Vec::new();
    };
    if !one_writer::reserve_volumes(&mut next, context.view) {
        return Vec::new();
    }
    rivals.retain(|set| templates::pod_of(&set.object).is_some_and(|old| writers::contested(&next, &old).is_some()));

    // The rollout began before the rule applied, for example with more replicas. Its new pod may never get ready, so
    // only the strategy may stop the old one.
    let overlaps_already =
        target.is_some_and(|set| has_active_pod(set, context)) && rivals.iter().any(|set| has_active_pod(set, context));
    if overlaps_already { Vec::new() } else { rivals }
}

fn has_active_pod(set: &StoredReplicaSet, context: &PlanContext) -> bool {
    pods::pods(&set.children(context.view, Kind::Pod)).any(|(_, pod)| pods::is_active(pod))
}

/// Says which pod must stop before a ReplicaSet without pods gets one.
fn describe_predecessor(
    deployment: &StoredDeployment,
    set: &StoredReplicaSet,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Option<String> {
    if set.status().replicas > 0 || has_active_pod(set, context) {
        return None;
    }

    let mut next = pods::from_template(set, set.template(), &mut ControllerPlan::default())?;
    if !one_writer::reserve_volumes(&mut next, context.view) {
        return None;
    }
    one_writer::describe_predecessor(&next, deployment, context, plan)
}
