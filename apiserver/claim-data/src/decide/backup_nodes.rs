//! Finds the nodes that store the backups of PersistentVolumeClaims (PVCs). If a PVC is on such a node, one failure can
//! destroy both.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupDestination, BackupPlan, VolumeRestore, find_destination},
    v1::PersistentVolumeClaim as Claim,
};

/// The nodes that store or will store backups of these PVCs, each with the name of its BackupDestination. All PVCs must
/// be in the same namespace.
pub fn backup_nodes(view: &dyn ClusterView, claims: &[Claim]) -> BTreeMap<String, String> {
    let objects = view.list(Kind::BackupDestination, "");
    let destinations: Vec<_> = objects.iter().filter_map(|object| BackupDestination::read(object)).collect();

    let mut nodes = BTreeMap::new();
    for name in destination_names(view, claims) {
        if let Some(destination) = find_destination(&destinations, &name, |destination| &destination.metadata.name)
            && let Some(directory) = &destination.spec.directory
        {
            nodes.insert(directory.node.clone(), destination.metadata.name.clone());
        }
    }
    nodes
}

/// The destinations used by the PVCs' last backups (recorded in `claim.data()`), by the schedules that cover them, and
/// by their running restores.
fn destination_names(view: &dyn ClusterView, claims: &[Claim]) -> BTreeSet<String> {
    let Some(namespace) = claims.first().map(Resource::namespace) else { return BTreeSet::new() };
    let last_backups = claims.iter().filter_map(|claim| claim.data().backup);
    let mut names: BTreeSet<String> = last_backups.map(|backup| backup.destination).collect();

    let mut plans = view.list(Kind::BackupPlan, namespace);
    plans.extend(view.list(Kind::ClusterBackupPlan, ""));
    for plan in plans.iter().filter_map(|object| BackupPlan::read(object)) {
        if !plan.spec.schedule.is_empty() && claims.iter().any(|claim| plan.covers(claim.meta())) {
            names.insert(plan.spec.destination);
        }
    }

    // A PVC that a restore has just created has no record of a backup yet.
    let claim_names: BTreeSet<&str> = claims.iter().map(Resource::name).collect();
    for restore in view.list(Kind::VolumeRestore, namespace).iter().filter_map(|object| VolumeRestore::read(object)) {
        let fills_a_claim = restore.spec.claims.iter().any(|claim| claim_names.contains(claim.name.as_str()));
        if fills_a_claim && !restore.status.phase.is_finished() {
            names.insert(restore.spec.destination);
        }
    }
    names
}

/// The warning for a PVC that is on the same node as its backups.
pub fn shared_node_warning(view: &dyn ClusterView, claim: &Claim) -> Option<String> {
    let node = claim.node()?;
    let destination = backup_nodes(view, std::slice::from_ref(claim)).remove(node)?;
    let name = claim.name();
    let namespace = claim.namespace();

    Some(format!(
        "claim {name} and its backups in destination {destination} are both on node {node}. Unless that directory is \
         a network mount, one failure can destroy both. When another node fits: minictl volume move {name} -n \
         {namespace}"
    ))
}
