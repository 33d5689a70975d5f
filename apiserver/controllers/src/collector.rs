//! The garbage collector: deletes an object when all its owners are gone, and finishes the deletions that wait for
//! dependents. It also marks deleted pods that have no node as failed, and deletes a deleted Secret's *rollout copies*,
//! the snapshots that Deployments keep for rollback.

use minipod_api_types::{CustomResourceDefinition, ResourceScope};
pub(crate) use minipod_decisions::{FOREGROUND, ORPHAN};
use minipod_proto::{
    Kind, Phase,
    v1::{Object, OwnerReference},
};

use crate::{
    ClusterView, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, Propagation, SharedObject,
    deployment::{FINAL_STATUS, release_final_status},
    job::TRACKING,
    sources,
};

/// How long after its deletion an unscheduled pod is marked as failed. Usually its finalizers are removed sooner.
const UNBOUND_GRACE_S: i64 = 2;

/// The state of an object's owner.
#[derive(PartialEq, Eq)]
enum OwnerState {
    /// The owner exists, or `locate` cannot resolve the reference.
    Present,
    /// The owner is being deleted in the foreground, and waits for its dependents.
    Waiting,
    Gone,
}

fn has_finalizer(object: &Object, name: &str) -> bool {
    object.meta().finalizers.iter().any(|other| other == name)
}

/// Whether the object is being deleted and still has this finalizer.
pub(crate) fn waits(object: &Object, finalizer: &str) -> bool {
    object.meta().deletion_timestamp.is_some() && has_finalizer(object, finalizer)
}

/// The kind and the key of an owner. `None` if the kind is not known, or cannot own an object in this namespace.
pub(crate) fn locate(view: &dyn ClusterView, owner: &OwnerReference, namespace: &str) -> Option<(Kind, String)> {
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    let key = |is_namespaced: bool| match is_namespaced {
        true => (!namespace.is_empty()).then(|| format!("{namespace}/{}", owner.name)),
        false => Some(owner.name.clone()),
    };
    if let Some(kind) = Kind::from_name(&owner.kind).filter(|kind| kind.group() == group) {
        return Some((kind, key(kind.namespaced())?));
    }

    let mut definitions = view.list(Kind::CustomResourceDefinition, "");
    definitions.retain(|definition| definition.meta().name.split_once('.').is_some_and(|(_, its)| its == group));

    // The cache must not keep the parsed schemas, which are large.
    let mut specs = definitions.iter().map(|definition| CustomResourceDefinition::of(definition).spec);
    let spec = specs.find(|spec| spec.names.kind == owner.kind)?;
    Some((Kind::Custom, format!("{group}/{}/{}", spec.names.plural, key(spec.scope == ResourceScope::Namespaced)?)))
}

fn state(view: &dyn ClusterView, owner: &OwnerReference, namespace: &str) -> OwnerState {
    let Some((kind, key)) = locate(view, owner, namespace) else { return OwnerState::Present };
    match view.get(kind, &key).filter(|found| found.meta().uid == owner.uid) {
        Some(found) if waits(&found, FOREGROUND) => OwnerState::Waiting,
        Some(_) => OwnerState::Present,
        None => OwnerState::Gone,
    }
}

/// Whether an object is a deleted pod that a finalizer keeps, and that has not started. It reads only the metadata and
/// the phase.
pub(crate) fn is_deleted_before_start(object: &Object) -> bool {
    let is_kept = object.meta().deletion_timestamp.is_some() && !object.meta().finalizers.is_empty();
    is_kept && object.as_pod().is_some_and(|pod| !pod.is_terminal() && pod.phase() != Phase::Running)
}

/// Sets a deleted, unscheduled pod's phase to `Failed`. No node will do that, and the pod's Job may be waiting for it.
fn fail_unbound_pod(object: &Object, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(pod) = object.as_pod().filter(|pod| is_deleted_before_start(object) && pod.node_name().is_none()) else {
        return;
    };
    let due = object.meta().deletion_timestamp.unwrap_or(context.now).plus_seconds(UNBOUND_GRACE_S);
    if context.is_ahead(due) || context.is_due_or_requeue(due, plan) {
        let mut pod = pod.clone();
        pod.status_mut().phase = Phase::Failed.as_str().to_owned();
        plan.writes.push(PlannedWrite::Status(pod.into()));
    }
}

/// Whether the collector has yet to handle an object whose owner is a custom resource of the CRD `name`. Without the
/// CRD, the collector could not determine that this owner is gone.
pub fn needs_definition(view: &dyn ClusterView, object: &Object, name: &str) -> bool {
    let meta = object.meta();
    let (plural, group) = name.split_once('.').unwrap_or_default();
    let is_defined = |owner: &OwnerReference| {
        owner.api_version.split_once('/').is_some_and(|(its, _)| its == group)
            && locate(view, owner, &meta.namespace)
                .is_some_and(|(_, key)| key.starts_with(&format!("{group}/{plural}/")))
    };
    meta.deletion_timestamp.is_none() && meta.owner_references.iter().any(is_defined)
}

pub(crate) fn plan(kind: Kind, key: &str, context: &PlanContext) -> ControllerPlan {
    let view = context.view;
    let mut plan = ControllerPlan::default();
    let Some(object) = view.get(kind, key) else { return plan };
    let meta = object.meta();
    let dependents = || view.dependents(&meta.uid);

    if has_finalizer(&object, FINAL_STATUS) {
        release_final_status(&object, context, &mut plan);
        if !plan.writes.is_empty() {
            return plan;
        }
    }

    // If a pod's Job is gone, no Job will count the pod any more, so the finalizer `TRACKING` must be removed.
    let job = || meta.controller().filter(|job| job.kind == Kind::Job.name());
    if has_finalizer(&object, TRACKING) && job().is_none_or(|job| state(view, job, &meta.namespace) == OwnerState::Gone)
    {
        plan.change(&object, MetadataChange::RemoveFinalizer(TRACKING));
    } else if waits(&object, ORPHAN) {
        dependents().iter().for_each(|dependent| plan.change(dependent, MetadataChange::RemoveOwner(meta.uid.clone())));
        if plan.writes.is_empty() {
            plan.change(&object, MetadataChange::RemoveFinalizer(ORPHAN));
        }
    } else if waits(&object, FOREGROUND) {
        let blocks = |owner: &OwnerReference| owner.uid == meta.uid && owner.block_owner_deletion == Some(true);
        if !dependents().iter().any(|dependent| dependent.meta().owner_references.iter().any(blocks)) {
            plan.change(&object, MetadataChange::RemoveFinalizer(FOREGROUND));
        }
    } else if meta.deletion_timestamp.is_none() && sources::has_lost_its_secret(&object, view) {
        plan.delete(&object);
    } else if meta.deletion_timestamp.is_none() {
        follow_owners(&object, view, dependents, &mut plan);
    }

    if plan.writes.is_empty() {
        fail_unbound_pod(&object, context, &mut plan);
    }
    plan
}

/// Deletes an object whose owners are all gone or waiting. If an owner is still present, this only removes the
/// references to the other owners.
fn follow_owners(
    object: &Object,
    view: &dyn ClusterView,
    dependents: impl Fn() -> Vec<SharedObject>,
    plan: &mut ControllerPlan,
) {
    let meta = object.meta();
    let owners: Vec<_> =
        meta.owner_references.iter().map(|owner| (owner, state(view, owner, &meta.namespace))).collect();
    let has = |wanted: OwnerState| owners.iter().any(|(_, state)| *state == wanted);
    if has(OwnerState::Present) || owners.is_empty() {
        let former = owners.iter().filter(|(_, state)| *state != OwnerState::Present);
        return former.for_each(|(owner, _)| plan.change(object, MetadataChange::RemoveOwner(owner.uid.clone())));
    }

    let below = if has(OwnerState::Waiting) { dependents() } else { Vec::new() };
    let is_blocking = meta.owner_references.iter().any(|owner| owner.block_owner_deletion == Some(true));

    // Objects that own each other would wait for each other forever.
    if is_blocking && below.iter().any(|dependent| waits(dependent, FOREGROUND)) {
        return plan.change(object, MetadataChange::UnblockOwners);
    }

    let propagation = if below.is_empty() { Propagation::Background } else { Propagation::Foreground };
    // The deletion fails if the object has gained another owner meanwhile.
    plan.writes.push(PlannedWrite::Delete(ObjectRef::unchanged(object), propagation));
}

#[cfg(test)]
mod tests {
    use crate::fake::Cluster;

    fn map(name: &str, owner: &str) -> String {
        format!("kind: ConfigMap\nmetadata: {{name: {name}, ownerReferences: [{{{owner}}}]}}")
    }

    #[test]
    fn an_object_is_collected_only_if_a_known_owner_is_deleted() {
        for (name, owner, stays) in [
            ("a", "apiVersion: v1, kind: Pod, name: p, uid: u", false),
            ("a", "apiVersion: example.com/v1, kind: Pod, name: p, uid: u", true),
            ("a", "apiVersion: v1, kind: ConfigMap, name: a, uid: of-another", false),
            ("a", "apiVersion: v1, kind: ConfigMap, name: a, uid: ConfigMap-a", true),
        ] {
            assert_eq!(Cluster::with(&map(name, owner)).names("ConfigMap") == name, stays, "{name} {owner}");
        }
    }

    #[test]
    fn objects_in_an_ownership_cycle_are_deleted() {
        let owner = |name: &str| {
            format!("apiVersion: v1, kind: ConfigMap, name: {name}, uid: ConfigMap-{name}, blockOwnerDeletion: true")
        };
        let mut cluster = Cluster::with(&format!("{}\n---\n{}", map("a", &owner("b")), map("b", &owner("a"))));
        assert_eq!(
            cluster.patch("ConfigMap a", "metadata: {finalizers: [foregroundDeletion]}").names("ConfigMap"),
            "a b"
        );
        assert_eq!(cluster.delete("ConfigMap a").names("ConfigMap"), "");
    }
}
