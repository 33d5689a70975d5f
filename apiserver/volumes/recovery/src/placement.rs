//! The nodes that a PVC should avoid, because one failure would destroy both its data and its
//! backups. Restores, moves, drains, standby copies and a PVC's first pod prefer other nodes.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{VolumeRestore, find_destination},
    v1::PersistentVolumeClaim as Claim,
};

use crate::destinations::{Destination, schedules};

/// The nodes that store or will store backups of these PVCs, each with the name of its BackupDestination. All PVCs must
/// be in the same namespace.
pub fn backup_nodes(view: &dyn ClusterView, claims: &[Claim]) -> BTreeMap<String, String> {
    let all = Destination::list(view);

    nodes_of(destinations_of(view, &all, claims))
}

/// Like [`backup_nodes`], for a PVC that is being created. Without a schedule, its first backup may go to any
/// destination.
pub fn backup_nodes_of_new(view: &dyn ClusterView, claim: &Claim) -> Vec<String> {
    let all = Destination::list(view);
    let mut likely = destinations_of(view, &all, std::slice::from_ref(claim));
    if likely.is_empty() {
        likely.extend(all.iter().filter(|destination| destination.spec.admits(claim.namespace())));
    }

    nodes_of(likely).into_keys().collect()
}

/// The warning for a PVC whose node has all its backups.
pub fn shared_node_warning(view: &dyn ClusterView, claim: &Claim) -> Option<String> {
    let node = claim.node()?;
    let all = Destination::list(view);
    let own = destinations_of(view, &all, std::slice::from_ref(claim));
    if own.iter().any(|destination| !destination.is_on(Some(node))) {
        return None;
    }

    let destination = &own.first()?.name;
    let name = claim.name();
    let namespace = claim.namespace();
    let remedy = match claim.host_paths() {
        Ok(Some(_)) | Err(_) => "Use a destination on another machine".to_owned(),
        Ok(None) => format!("When another node fits: minictl volume move {name} -n {namespace}"),
    };
    Some(format!(
        "PVC {name} and its backups in destination {destination} are both on node {node}, so one failure can destroy \
         both. {remedy}"
    ))
}

fn nodes_of(destinations: Vec<&Destination>) -> BTreeMap<String, String> {
    let on_nodes = destinations.into_iter().filter_map(|destination| Some((destination.node()?, &destination.name)));

    on_nodes.map(|(node, name)| (node.to_owned(), name.clone())).collect()
}

/// The destinations that have backups of the PVCs, that their schedules write to, and that their running restores read.
fn destinations_of<'a>(view: &dyn ClusterView, all: &'a [Destination], claims: &[Claim]) -> Vec<&'a Destination> {
    if all.is_empty() || claims.is_empty() {
        return Vec::new();
    }
    let namespace = claims[0].namespace();

    let mut names = BTreeSet::new();
    for claim in claims {
        match claim.data() {
            Ok(data) => names.extend(data.backup.map(|backup| backup.destination)),
            // Its last backup may be in any of them.
            Err(_) => return all.iter().collect(),
        }
    }

    let uids: BTreeSet<&str> = claims.iter().map(Resource::uid).collect();
    for destination in all {
        let mut saved = destination.backups(namespace).iter().flat_map(|backup| &backup.claims);
        if saved.any(|uid| uids.contains(uid.as_str())) {
            names.insert(destination.name.clone());
        }
    }

    for plan in schedules(view, namespace) {
        if claims.iter().any(|claim| plan.covers(claim.meta())) {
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

    names.iter().filter_map(|name| find_destination(all, name, |destination| &destination.name)).collect()
}
