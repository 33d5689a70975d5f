//! Lets the ReplicaSets of a Deployment pass pods to each other during an [in-place update](minipod_proto::in_place).
//!
//! The Deployment resizes them as in a rolling update, and marks them with [`POD_POOL`]. Together they then keep that
//! number of pods. So one that has shrunk keeps its surplus, until the one that has grown takes it over. Moving a pod
//! does not change the total, which makes every order of these steps safe.

use minipod_api_types::{Deployment, DeploymentStrategyType, ReplicaSet};
use minipod_decisions::in_place::PodRevision;
use minipod_proto::{
    Kind, Phase, Resource,
    disruption::DISRUPTION_TARGET,
    in_place::POD_POOL,
    node_loss::has_stale_status,
    v1::{Object, Pod},
};

use crate::{
    ControllerPlan, ObjectRef, PlanContext, PlannedWrite, SharedObject,
    one_writer::deployment_of,
    owner::{StoredDocument, count, count_to_usize},
    pods::{self, BURST},
    sources::changes_between,
};

/// How often a ReplicaSet looks at the others, whose changes do not trigger it.
const POLL_INTERVAL_S: i64 = 1;

/// The pods of a Deployment, as one of its ReplicaSets sees them.
pub(crate) struct PodPool<'a> {
    set: &'a StoredDocument,
    context: &'a PlanContext<'a>,
    size: i64,
    other_sets: Vec<StoredDocument>,
    /// The pods of all ReplicaSets, from one read. With a read for each, a moving pod could be missed.
    pods: Vec<SharedObject>,
    /// Whether a new pod must wait until those of other revisions have stopped.
    recreates: bool,
}

impl<'a> PodPool<'a> {
    /// `None` unless the ReplicaSet takes part in an in-place update.
    pub fn of(set: &'a StoredDocument, context: &'a PlanContext<'a>) -> Option<PodPool<'a>> {
        let size = set.meta().annotations.get(POD_POOL)?.parse().ok()?;
        let view = context.view;
        let deployment = deployment_of(set, view).filter(|deployment| !deployment.is_terminating())?;
        let recreates =
            deployment.object.content::<Deployment>()?.spec.strategy.r#type == DeploymentStrategyType::Recreate;

        let sets = deployment.children(view, Kind::ReplicaSet).into_iter().filter_map(StoredDocument::of);
        let other_sets: Vec<StoredDocument> = sets.filter(|other| other.meta().uid != set.meta().uid).collect();

        let mut pods = view.select(Kind::Pod, &set.meta().namespace, &deployment.selector()?);
        pods.retain(|pod| is_owned(pod, set) || other_sets.iter().any(|other| is_owned(pod, other)));
        Some(PodPool { set, context, size, other_sets, pods, recreates })
    }

    /// Plans to take over up to `missing` pods. Returns how many of the rest may be created now. `wanted` is a new pod
    /// of the ReplicaSet.
    pub fn take_over(&self, missing: usize, wanted: &Pod, plan: &mut ControllerPlan) -> usize {
        let surplus = self.other_sets.iter().flat_map(|other| self.surplus_of(other).map(move |pod| (other, pod)));
        let taken: Vec<_> = surplus.take(missing.min(BURST)).collect();
        for (owner, (object, pod)) in &taken {
            self.plan_move(owner, object, pod, wanted, plan);
        }

        let awaits_old_pods = self.recreates
            && pods::pods(&self.pods).any(|(object, pod)| pods::is_stopping(pod) && !is_owned(object, self.set));
        let room = if awaits_old_pods { 0 } else { count_to_usize((self.size - self.active_count()).max(0)) };
        let allowed = (missing - taken.len()).min(room);
        if allowed < missing {
            self.poll(plan);
        }
        allowed
    }

    /// How many of its `surplus` pods the ReplicaSet may delete. Another one is about to take the rest.
    pub fn limit_deletion(&self, surplus: i64, plan: &mut ControllerPlan) -> i64 {
        let allowed = (self.active_count() - self.size).clamp(0, surplus);
        if allowed < surplus {
            self.poll(plan);
        }
        allowed
    }

    fn poll(&self, plan: &mut ControllerPlan) {
        plan.wake_at(self.context.now.plus_seconds(POLL_INTERVAL_S));
    }

    fn active_count(&self) -> i64 {
        count(pods::pods(&self.pods).filter(|(_, pod)| pods::is_active(pod)))
    }

    /// The pods that another ReplicaSet would delete.
    fn surplus_of(&self, other: &StoredDocument) -> impl Iterator<Item = (&Object, &Pod)> {
        let mut active: Vec<_> =
            pods::pods(&self.pods).filter(|(object, pod)| pods::is_active(pod) && is_owned(object, other)).collect();
        pods::sort_for_deletion(&mut active);

        let replicas = other.object.content::<ReplicaSet>().map_or(i64::MAX, |content| content.spec.replicas);
        let surplus = count_to_usize((count(&active) - replicas).max(0));
        active.into_iter().take(surplus)
    }

    /// A pod that cannot move is deleted, which makes room for a new one.
    fn plan_move(&self, owner: &StoredDocument, object: &Object, pod: &Pod, wanted: &Pod, plan: &mut ControllerPlan) {
        if !self.is_running(pod) {
            return plan.delete_pods([object], "it is not running, so a new pod replaces it");
        }
        let Ok(changes) = changes_between(owner, self.set) else {
            return plan.delete_pods([object], "its revision cannot be updated in place");
        };

        plan.events.push(("UpdatingInPlace", format!("pod {}: replacing {}", pod.name(), changes.describe())));
        let revision = PodRevision {
            target: ObjectRef::of(object),
            owner: owner.meta().uid.clone(),
            wanted: wanted.clone(),
            changes,
        };
        plan.writes.push(PlannedWrite::Revise(Box::new(revision)));
    }

    fn is_running(&self, pod: &Pod) -> bool {
        let node = pod.node_name().and_then(|name| self.context.view.get(Kind::Node, name));
        pod.phase() == Phase::Running
            && !has_stale_status(pod)
            && !pod.condition_true(DISRUPTION_TARGET)
            && node.is_some_and(|node| node.as_node().is_some_and(|node| node.is_ready()))
    }
}

fn is_owned(pod: &Object, set: &StoredDocument) -> bool {
    pod.meta().controller().is_some_and(|owner| owner.uid == set.meta().uid)
}
