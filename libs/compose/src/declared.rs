//! Lists the PersistentVolumeClaims (PVCs) that a Compose project declares, and where each comes from. This does not
//! translate the project into objects, so it also works for files that `minictl compose up` would reject.

use std::collections::BTreeMap;

use minipod_compose_file::{ComposeProject, ComposeVolume, MountSource};

use crate::{
    mounts::NODE_CLAIM,
    names::{directory_claim, label_of, mount_name, object_name, short_hash},
};

/// The Compose declaration behind a PVC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeclaredClaim {
    /// An entry of the top-level `volumes` that the project owns.
    Named {
        /// Its key.
        key: String,
        /// Identifies the volume: two entries of a project have the same identity if and only if Docker would give them
        /// the same volume.
        identity: String,
    },
    /// A volume without a name.
    Anonymous,
    /// A bind mount with a relative path.
    Directory,
    /// An entry of the top-level `volumes` with `external: true`.
    External,
}

/// The PVCs of the active services, by name. If several declarations map to one name, the one that protects the data
/// wins.
#[must_use]
pub fn declared_claims(project: &ComposeProject) -> BTreeMap<String, DeclaredClaim> {
    let mut owned = BTreeMap::new();
    let mut protected = BTreeMap::new();

    for (key, volume) in &project.volumes {
        if volume.external {
            let name = volume.name.as_ref().map_or(key, |name| &name.value);
            protected.insert(object_name(name), DeclaredClaim::External);
        } else {
            let identity = identity(project, key, volume);
            owned.insert(label_of(&[key]), DeclaredClaim::Named { key: key.clone(), identity });
        }
    }

    for (name, service) in &project.services {
        for mount in &service.mounts {
            match &mount.value.source {
                MountSource::Volume { name: None, .. } => {
                    owned.insert(mount_name(&object_name(name), &mount.value.target), DeclaredClaim::Anonymous);
                }
                MountSource::Bind { path, is_relative: true, .. } => {
                    protected.insert(directory_claim(&project.directory, path), DeclaredClaim::Directory);
                }
                _ => {}
            }
        }
    }

    owned.extend(protected);
    owned
}

/// Omits the project name, which restoring a backup can change. An explicit `name` is hashed because it may come from a
/// variable.
fn identity(project: &ComposeProject, key: &str, volume: &ComposeVolume) -> String {
    match &volume.name {
        Some(name) if name.value != format!("{}_{key}", project.name) => format!("#{}", short_hash(&name.value, 16)),
        _ => key.to_owned(),
    }
}

/// Whether a bind mount can result in a PVC of this name.
#[must_use]
pub fn is_bind_mount_name(claim: &str) -> bool {
    let inner = claim.strip_prefix("outer-").unwrap_or(claim);
    claim == NODE_CLAIM || inner == "dir" || inner.starts_with("dir-")
}
