//! Corrects the record by what the PVCs say. A restore may have brought the files to another
//! node, or into an ordinary PVC. The PVCs also stand in for a lost record.

use std::path::{Path, PathBuf};

use super::backed_up;
use crate::data_layout::{
    ClusterData, DataRecord, MountPlace, NODE_CLAIM, PROJECT_PATHS_CLAIM, ProjectTree, StoredClaim, TREE_CLAIM,
    TREE_DIRECTORY, joined,
};

/// The places that the project's mounts have now.
#[must_use]
pub fn current_record(stored: Option<DataRecord>, cluster: &ClusterData) -> DataRecord {
    let mut record = stored.unwrap_or_default();
    follow_restored_host_paths(&mut record, cluster);

    match cluster.claims.get(PROJECT_PATHS_CLAIM).filter(|claim| claim.volume_identity.is_none()) {
        Some(StoredClaim { node: Some(node), root: Some(root), .. }) => {
            record.tree.get_or_insert_with(|| ProjectTree::Local { node: node.clone(), directory: root.clone() });
            move_home(&mut record, node, root);
        }
        Some(StoredClaim { root: None, .. }) => move_into_claim(&mut record),
        _ => follow_node_claim(&mut record, cluster),
    }

    if cluster.claims.get(TREE_CLAIM).is_some_and(|claim| claim.is_of_project && claim.volume_identity.is_none()) {
        let tree = ProjectTree::Uploaded { claim: TREE_CLAIM.to_owned(), directory: TREE_DIRECTORY.into() };
        record.tree.get_or_insert(tree);
    }

    record
}

fn move_home(record: &mut DataRecord, new_node: &str, new_directory: &Path) {
    let Some(ProjectTree::Local { node, directory }) = &mut record.tree else { return };
    let old_directory = std::mem::replace(directory, new_directory.to_owned());
    new_node.clone_into(node);

    for mount in &mut record.mounts {
        let MountPlace::Local { node, path } = &mut mount.place else { continue };

        new_node.clone_into(node);
        if let Ok(rest) = path.strip_prefix(&old_directory) {
            *path = joined(new_directory, rest);
        }
    }
}

/// Paths outside the project directory are tied to their node by [`NODE_CLAIM`].
fn follow_node_claim(record: &mut DataRecord, cluster: &ClusterData) {
    let Some(directory) = record.local_directory().map(|(_, directory)| directory.to_owned()) else { return };
    let Some(node) = cluster.node_of_claim(NODE_CLAIM) else { return };

    let mut local = record.mounts.iter().filter(|mount| matches!(mount.place, MountPlace::Local { .. }));
    if local.all(|mount| mount.place.host_path().is_some_and(|path| !path.starts_with(&directory))) {
        move_home(record, node, &directory);
    }
}

/// A restore into another namespace puts the project directory into an ordinary PVC, so that the copy never writes to
/// the original's files.
fn move_into_claim(record: &mut DataRecord) {
    let Some(directory) = record.local_directory().map(|(_, directory)| directory.to_owned()) else { return };
    let claim = PROJECT_PATHS_CLAIM.to_owned();

    for mount in &mut record.mounts {
        let MountPlace::Local { path, .. } = &mount.place else { continue };

        mount.place = match path.strip_prefix(&directory) {
            Ok(rest) => MountPlace::Uploaded { claim: claim.clone(), sub_path: rest.to_owned() },
            Err(_) => MountPlace::NodePath { path: path.clone() },
        };
    }
    record.tree = Some(ProjectTree::Uploaded { claim, directory: PathBuf::new() });
}

/// The same happens to the paths of `x-minipod.data.backup`.
fn follow_restored_host_paths(record: &mut DataRecord, cluster: &ClusterData) {
    for mount in &mut record.mounts {
        let restored = mount.place.host_path().and_then(|path| restored_place(path, cluster));

        if let Some(place) = restored {
            mount.place = place;
        }
    }
}

fn restored_place(path: &Path, cluster: &ClusterData) -> Option<MountPlace> {
    let is_restored = |claim: &str| cluster.claims.get(claim).is_some_and(|stored| stored.root.is_none());
    let backed_up = path.ancestors().find(|outer| is_restored(&backed_up::claim_name(outer)))?;

    let sub_path = path.strip_prefix(backed_up.parent()?).ok()?.to_owned();
    Some(MountPlace::Uploaded { claim: backed_up::claim_name(backed_up), sub_path })
}
