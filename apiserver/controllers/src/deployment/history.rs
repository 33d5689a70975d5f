//! Deletes a Deployment's old ReplicaSets. Those of a guarded Deployment (one that rolls back automatically) also hold
//! *copies* of ConfigMaps and Secrets, which count against quotas and are deleted with their last ReplicaSet.

use std::collections::BTreeMap;

use minipod_api_types::{
    ResourceQuota,
    revision_record::{FAILED_AS, has_served},
    rollout_sources::{SourceName, SourceTable},
};
use minipod_proto::{Kind, quantity::Quantity, v1::Object};

use super::{HISTORY, REVISION, RolloutState, StoredReplicaSet, number};
use crate::{
    ControllerPlan, ObjectRef, PlannedWrite, Propagation, SharedObject,
    owner::{count, count_to_usize},
    sources::{CopiesOfSet, copy_overridden_sources, stored_copy},
};

/// Plans the deletions. `new` is the index of the new ReplicaSet. `revisionHistoryLimit` applies only if `is_settled`.
pub(super) fn prune(
    rollout: &RolloutState,
    sets: &[StoredReplicaSet],
    new: Option<usize>,
    is_settled: bool,
    plan: &mut ControllerPlan,
) {
    let mut kept = Vec::new();
    let mut old = Vec::new();
    for (index, set) in sets.iter().enumerate().filter(|(_, set)| !set.is_terminating()) {
        let is_stable = rollout.release.as_ref().is_some_and(|release| release.is_stable(set));
        let is_desired = rollout.desired.as_ref().is_some_and(|desired| desired.revision.set == set.name());
        if Some(index) == new || is_stable || is_desired {
            kept.push(set);
        } else {
            old.push(set);
        }
    }

    // Failures must not push the revisions that have served out of the history.
    old.sort_by_key(|set| (!has_never_served(set), number(set, REVISION)));

    let mut deleted = Vec::new();
    if let Some(desired) = &rollout.desired {
        // The new ReplicaSet may not own its copies yet. After an undo, other copies show that no source has changed.
        for copy in [&desired.target().copies, &desired.sources].into_iter().flat_map(|table| stored(rollout, table)) {
            if !is_owned_by(&copy, &kept)
                && let Some(index) = old.iter().rposition(|set| is_owned_by(&copy, &[set]))
            {
                kept.push(old.remove(index));
            }
        }

        // Deleting a failed revision frees no copy that a good one shares.
        kept.extend(old.iter().copied().filter(|set| !has_never_served(set)));
        deleted.extend(old.extract_if(.., |set| {
            is_idle(rollout, set)
                && has_never_served(set)
                && copies_of(rollout, set).iter().any(|copy| !is_owned_by(copy, &kept))
        }));
    }

    if is_settled {
        let limit = count_to_usize(rollout.deployment.spec().revision_history_limit());
        deleted.extend(old.drain(..old.len().saturating_sub(limit)).filter(|set| is_idle(rollout, set)));
    }

    if deleted.is_empty()
        && let Some(new) = new
    {
        old.retain(|set| is_idle(rollout, set));
        deleted.extend(displaced_by_quota(rollout, &sets[new], &old));
    }

    for set in deleted {
        plan.writes.push(PlannedWrite::Delete(ObjectRef::unchanged(&set.object), Propagation::Background));
    }
}

/// Copies the present content of the sources for which a restore has requested other content. Only such a copy shows
/// that a later write has changed nothing but metadata. Under a quota, the room is left to the next rollout.
pub(super) fn record_overridden_sources(rollout: &RolloutState, new: &StoredReplicaSet, plan: &mut ControllerPlan) {
    let Some(desired) = &rollout.desired else { return };
    if new.is_terminating() {
        return;
    }

    let mut overridden = desired.sources.clone();
    overridden.0.retain(|source, suffix| {
        desired.revision.copies.0.get(source) != Some(suffix) && quota_limit(rollout, source.kind).is_none()
    });
    copy_overridden_sources(&overridden, new, rollout.view, plan);
}

/// Gives an old ReplicaSet its earlier number back if a return to it was abandoned. Undo relies on the numbers of good
/// revisions being in the order in which they have served.
pub(super) fn restore_number(set: &StoredReplicaSet, stable_number: i64, annotations: &mut BTreeMap<String, String>) {
    let is_good = has_served(set.meta()) == Some(true) && !annotations.contains_key(FAILED_AS);
    if !is_good || number(set, REVISION) <= stable_number {
        return;
    }
    let Some(history) = annotations.remove(HISTORY) else { return };

    let (earlier, former) = history.rsplit_once(',').unwrap_or(("", &history));
    annotations.insert(REVISION.to_owned(), former.to_owned());
    if !earlier.is_empty() {
        annotations.insert(HISTORY.to_owned(), earlier.to_owned());
    }
}

/// A guarded Deployment also deletes during a rollout, which must still see the pods that are stopping.
fn is_idle(rollout: &RolloutState, set: &StoredReplicaSet) -> bool {
    let is_stopping =
        || set.children(rollout.view, Kind::Pod).iter().any(|pod| pod.meta().deletion_timestamp.is_some());
    set.spec().replicas == 0 && set.status().replicas == 0 && (rollout.desired.is_none() || !is_stopping())
}

fn has_never_served(set: &StoredReplicaSet) -> bool {
    has_served(set.meta()).map_or_else(|| set.meta().annotations.contains_key(FAILED_AS), |served| !served)
}

fn stored(rollout: &RolloutState, table: &SourceTable) -> Vec<SharedObject> {
    table
        .0
        .iter()
        .filter_map(|(source, suffix)| stored_copy(source, suffix, rollout.deployment, rollout.view))
        .collect()
}

fn copies_of(rollout: &RolloutState, set: &StoredReplicaSet) -> Vec<SharedObject> {
    stored(rollout, &SourceTable::copies_of(set.meta()))
}

fn is_owned_by(copy: &Object, sets: &[&StoredReplicaSet]) -> bool {
    copy.meta().owner_references.iter().any(|owner| sets.iter().any(|set| set.meta().uid == owner.uid))
}

/// The first of the `old` ReplicaSets whose deletion helps, if a quota has no room for the copies of the new one.
fn displaced_by_quota<'a>(
    rollout: &RolloutState,
    new: &StoredReplicaSet,
    old: &[&'a StoredReplicaSet],
) -> Option<&'a StoredReplicaSet> {
    let copies = CopiesOfSet::of(new, rollout.view);
    for kind in [Kind::Secret, Kind::ConfigMap] {
        let needed = copies.pending_count(kind);
        if needed == 0 {
            continue;
        }
        let Some(limit) = quota_limit(rollout, kind) else { continue };

        let mut objects = rollout.view.list(kind, &new.meta().namespace);
        objects.retain(|object| !is_collected_without(rollout, object, &[]));
        let shortage = count(&objects) + needed - limit;

        objects.retain(|object| is_collected_without(rollout, object, old));
        if (1..=count(&objects)).contains(&shortage) {
            return old.iter().copied().find(|set| objects.iter().any(|copy| is_owned_by(copy, &[set])));
        }
    }

    None
}

/// Whether an object is a copy that has no owner left once these ReplicaSets are deleted.
fn is_collected_without(rollout: &RolloutState, object: &Object, deleted: &[&StoredReplicaSet]) -> bool {
    let owners = &object.meta().owner_references;
    let mut others = owners.iter().filter(|owner| deleted.iter().all(|set| set.meta().uid != owner.uid));
    SourceName::of_copy(object).is_some()
        && !owners.is_empty()
        && others.all(|owner| rollout.view.get(Kind::ReplicaSet, &rollout.deployment.key_of(&owner.name)).is_none())
}

/// How many objects of a kind the namespace may have.
fn quota_limit(rollout: &RolloutState, kind: Kind) -> Option<i64> {
    let names = [kind.plural().to_owned(), format!("count/{}", kind.plural())];
    let quotas = rollout.view.list_typed::<ResourceQuota>(&rollout.deployment.meta().namespace);
    let limits = quotas.iter().flat_map(|quota| names.iter().filter_map(|name| quota.spec.hard.get(name)));
    limits.filter_map(|limit| limit.parse().ok()).map(Quantity::value_ceil).min()
}
