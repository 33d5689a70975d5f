//! Locates the data for a VolumeRestore: in a backup, or on a node for an undo. Error messages are meant for users.
//!
//! A restore keeps the directory that it replaces as a *spare* copy. The PVC's replication state (`DataRecord`)
//! identifies that copy by its *epoch*, a generation number.

use minipod_api_types::ClusterView;
use minipod_backup::{ClaimCopy, Manifest};
use minipod_proto::{Kind, Resource, data_kinds::RestoreSpec, volume_data::ceiling, volume_work::CopyName};

use super::{record, retention::copies_of};
use crate::{
    RecordedClaim,
    job_error::{JobError, JobResult, mebibytes},
};

/// The copy of the PVC `source` in a backup, if it is intact and fits `into`. `all` is in repository order.
pub fn saved_copy(all: &[Manifest], backup: &Manifest, source: &str, into: &CopyName) -> JobResult<ClaimCopy> {
    let name = &backup.name;
    let Some(found) = backup.claims.iter().find(|copy| copy.name == source) else {
        return Err(JobError::fail(format!("backup {name} has no data of a PVC {source:?}: {}", advice(all, source))));
    };

    if let Some(damage) = &found.damage {
        let advice = advice(all, source);
        return Err(JobError::fail(format!("PVC {source} is damaged in backup {name}: {damage}; {advice}")));
    }

    // The apparent file sizes ignore sparse files and hard links, so they say nothing about the space needed.
    let Some((size_bytes, needed_bytes)) = into.disk_bytes.zip(found.disk_bytes) else { return Ok(found.clone()) };

    // A fast writer can exceed its PVC's size. Its backup must still be restorable into that PVC.
    let room_bytes = if found.name == into.name { ceiling(size_bytes) } else { size_bytes };
    if found.uid != into.uid && needed_bytes > room_bytes {
        let needed = mebibytes(needed_bytes);
        return Err(JobError::fail(format!("PVC {} is too small for {needed} of data: raise its size", into.name)));
    }

    Ok(found.clone())
}

fn advice(all: &[Manifest], claim: &str) -> String {
    match copies_of(all, claim).into_iter().find(|(_, copy)| copy.damage.is_none()) {
        Some((backup, _)) => format!("its newest good backup is {}", backup.name),
        None => "the destination has no good backup of it".to_owned(),
    }
}

/// The given PVCs, which share a namespace, and all others of their nodes whose data the same restores replaced.
///
/// # Errors
/// If a PVC on one of these nodes has an unreadable record. Undoing only a part of a restore would mix two states.
pub fn replaced_together(view: &dyn ClusterView, mut named: Vec<RecordedClaim>) -> JobResult<Vec<RecordedClaim>> {
    let restores: Vec<RestoreOnNode> = named.iter().filter_map(RestoreOnNode::of).collect();
    let all = view.list(Kind::PersistentVolumeClaim, named.first().map_or("", |claim| claim.namespace()));

    for stored in all.iter().filter_map(|object| object.as_claim()) {
        let is_named = named.iter().any(|other| other.name() == stored.name());
        if is_named || restores.iter().all(|restore| restore.node.as_deref() != stored.node()) {
            continue;
        }

        let claim = RecordedClaim::read(stored)?;
        if RestoreOnNode::of(&claim).is_some_and(|own| restores.iter().any(|other| own.is_with(other))) {
            named.push(claim);
        }
    }

    Ok(named)
}

/// The last restore of a PVC. A set of restores may span nodes, and each node's part has an undo of its own.
struct RestoreOnNode {
    id: String,
    node: Option<String>,
    /// The node with the replaced data, unless that is gone.
    former_node: Option<String>,
}

impl RestoreOnNode {
    fn of(claim: &RecordedClaim) -> Option<Self> {
        let id = Some(claim.record().restored_by.clone()).filter(|id| !id.is_empty())?;
        Some(Self { id, node: claim.node().map(str::to_owned), former_node: node_of_replaced(claim).ok() })
    }

    fn is_with(&self, other: &Self) -> bool {
        let is_apart = self.former_node.as_ref().zip(other.former_node.as_ref()).is_some_and(|(own, its)| own != its);
        self.id == other.id && self.node == other.node && !is_apart
    }
}

/// The node that has the replaced data of all these PVCs.
pub fn node_for_undo(claims: &[RecordedClaim]) -> JobResult<String> {
    let mut nodes = claims.iter().map(node_of_replaced).collect::<JobResult<Vec<String>>>()?;
    nodes.dedup();
    let apart = || JobError::fail("the replaced data is on several nodes: undo each restore apart".to_owned());
    nodes.pop().filter(|_| nodes.is_empty()).ok_or_else(apart)
}

fn node_of_replaced(claim: &RecordedClaim) -> JobResult<String> {
    let data = claim.record();
    let why = match data.spares.iter().find(|spare| record::is_for_undo(&data.undo_epochs, spare)) {
        Some(spare) => return Ok(spare.node.clone()),
        None if data.restored_by.is_empty() => "has no record of a restore that has replaced its data",
        None => "no longer has the data that its last restore has replaced",
    };
    Err(JobError::fail(format!("there is nothing to undo, because PVC {} {why}", claim.name())))
}

/// The namespace that the backup belongs to. `own` is the VolumeRestore's namespace.
pub fn source_namespace<'a>(spec: &'a RestoreSpec, own: &'a str) -> &'a str {
    if spec.from_namespace.is_empty() { own } else { &spec.from_namespace }
}
