//! The [one-writer rule](minipod_volume_binding::writers) for single pods: a ReplicaSet creates no pod while another
//! pod of its Deployment may still write to the same storage. `deployment/handover.rs` orders a rollout accordingly.

#[cfg(test)]
mod tests;

use minipod_api_types::Deployment;
use minipod_proto::{Kind, Resource, v1::Pod};
use minipod_volume_binding::writers::{self, SOLE_WRITER_OF, Storage};

use crate::{
    ClusterView, ControllerPlan, MetadataChange, PlanContext, SharedObject,
    owner::{StoredDocument, top_workload},
    pods,
};

/// How often to look for the end of a pod whose changes do not trigger the waiting controller.
const POLL_INTERVAL_S: i64 = 1;

/// Whether the rule applies to a Deployment's pods, provided that they write to storage.
pub(crate) fn applies_to(deployment: &StoredDocument) -> bool {
    replicas_of(deployment) == 1 && !writers::allows_overlap(deployment.meta())
}

fn replicas_of(deployment: &StoredDocument) -> i64 {
    deployment.object.content::<Deployment>().map_or(0, |content| content.spec.replicas)
}

/// The Deployment that controls a ReplicaSet.
pub(crate) fn deployment_of(set: &StoredDocument, view: &dyn ClusterView) -> Option<StoredDocument> {
    let owner = set.meta().controller()?;
    let found = view.get(Kind::Deployment, &set.key_of(&owner.name))?;
    StoredDocument::of(found).filter(|deployment| deployment.meta().uid == owner.uid)
}

/// Lists in a new pod the volumes that it must have to itself. Returns whether there are any.
pub(crate) fn reserve_volumes(pod: &mut Pod, view: &dyn ClusterView) -> bool {
    let reserved: Vec<&str> = writers::written_by(pod)
        .filter(|(_, storage)| !is_for_many_writers(*storage, pod.namespace(), view))
        .map(|(volume, _)| volume)
        .collect();
    if reserved.is_empty() {
        return false;
    }

    let names = reserved.join(",");
    pod.meta_mut().annotations.insert(SOLE_WRITER_OF.to_owned(), names);
    true
}

fn is_for_many_writers(storage: Storage, namespace: &str, view: &dyn ClusterView) -> bool {
    let Storage::Claim(name) = storage else { return false };
    let stored = view.get(Kind::PersistentVolumeClaim, &format!("{namespace}/{name}"));
    let claim = stored.as_ref().and_then(|object| object.as_claim());
    claim.is_some_and(|claim| claim.requests_many_writers() && claim.is_for_many_nodes())
}

/// Says which pod of the Deployment, or of a deleted one with its name, may still write to the storage that the `next`
/// pod has reserved. If there is one, the task runs again.
pub(crate) fn describe_predecessor(
    next: &Pod,
    deployment: &StoredDocument,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Option<String> {
    let selected = context.view.select(Kind::Pod, next.namespace(), &deployment.selector()?);
    let (predecessor, storage) = pods::pods(&selected)
        .filter(|(_, pod)| !pod.is_terminal())
        .filter(|(_, pod)| writers::are_siblings(next, pod) || is_owned(pod, deployment, context.view))
        .find_map(|(_, pod)| Some((pod.name(), writers::contested(next, pod)?)))?;

    plan.wake_at(context.now.plus_seconds(POLL_INTERVAL_S));
    Some(format!("the next pod waits until pod {predecessor} has stopped, because both write to {storage}"))
}

/// The name of an adopted ReplicaSet does not show its Deployment.
fn is_owned(pod: &Pod, deployment: &StoredDocument, view: &dyn ClusterView) -> bool {
    top_workload(pod.meta(), view).is_some_and(|owner| owner.uid == deployment.meta().uid)
}

/// Applies the rule to the new pod of a ReplicaSet. Returns how many of the `missing` pods may be created now.
pub(crate) fn limit_creation(
    pod: &mut Pod,
    missing: usize,
    set: &StoredDocument,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> usize {
    // The template may have been copied from a pod.
    pod.meta_mut().annotations.remove(SOLE_WRITER_OF);

    match deployment_of(set, context.view) {
        Some(deployment) if applies_to(&deployment) && reserve_volumes(pod, context.view) => {
            usize::from(describe_predecessor(pod, &deployment, context, plan).is_none())
        }
        _ => missing,
    }
}

/// Takes the reservations from a ReplicaSet's pods once its Deployment runs several writers on purpose. Otherwise a pod
/// that starts later than the others, for example after a reboot, would wait for them on its node.
pub(crate) fn release_volumes(
    set: &StoredDocument,
    owned: &[SharedObject],
    view: &dyn ClusterView,
    plan: &mut ControllerPlan,
) {
    let reserving = pods::pods(owned)
        .filter(|(_, pod)| pods::is_active(pod) && pod.meta().annotations.contains_key(SOLE_WRITER_OF));

    for (pod, _) in reserving {
        let deployment = deployment_of(set, view);
        if deployment.is_some_and(|deployment| replicas_of(&deployment) > 0 && !applies_to(&deployment)) {
            plan.change(pod, MetadataChange::Annotate(SOLE_WRITER_OF, None));
        }
    }
}
