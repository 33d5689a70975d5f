//! Lists the PVCs that a Compose project declares, and where each comes from. This does not
//! translate the project into objects, so it also works for files that `minictl compose up` would reject.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use minipod_compose_file::{ComposeProject, ComposeVolume, MountSource};

use crate::{
    data_layout::{
        HOST_PATH_CLAIM_PREFIX, NODE_CLAIM, PROJECT_PATHS_CLAIM, TREE_CLAIM, TREE_DIRECTORY, anonymous_claim,
    },
    names::{directory_claim, label_of, object_name, short_hash},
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
/// wins. `existing` is as for [`volume_claims`].
#[must_use]
pub fn declared_claims(project: &ComposeProject, existing: &ExistingClaims) -> BTreeMap<String, DeclaredClaim> {
    let volume_claims = volume_claims(project, existing);
    let mut owned = BTreeMap::new();
    let mut protected = BTreeMap::new();

    for (key, volume) in &project.volumes {
        if volume.external {
            let name = volume.name.as_ref().map_or(key, |name| &name.value);
            protected.insert(object_name(name), DeclaredClaim::External);
        } else {
            let identity = identity(project, key, volume);
            owned.insert(volume_claims[key].clone(), DeclaredClaim::Named { key: key.clone(), identity });
        }
    }

    for (name, service) in &project.services {
        for mount in &service.mounts {
            match &mount.value.source {
                MountSource::Volume { name: None, .. } => {
                    owned.insert(anonymous_claim(name, &mount.value.target), DeclaredClaim::Anonymous);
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

/// The project's existing PVCs by name, each with the identity of its named volume, if that is recorded.
type ExistingClaims = BTreeMap<String, Option<String>>;

/// The PVCs of the project's own named volumes, by key. As in Docker, a volume's `name` identifies its data, so a new
/// key with the same `name` gets the PVC of the old key, and a new `name` gets a new PVC.
///
/// `existing` has the project's PVCs by name, each with the identity of its named volume, if that is recorded.
#[must_use]
pub fn volume_claims(project: &ComposeProject, existing: &ExistingClaims) -> BTreeMap<String, String> {
    let mut claims = BTreeMap::new();
    let mut new_volumes = Vec::new();

    for (key, volume) in project.volumes.iter().filter(|(_, volume)| !volume.external) {
        let identity = identity(project, key, volume);
        match existing_claim(key, &identity, existing) {
            Some(claim) => _ = claims.insert(key.clone(), claim),
            None => new_volumes.push((key, identity)),
        }
    }

    let of_other_volumes = existing.iter().filter(|(_, identity)| identity.is_some()).map(|(claim, _)| claim);
    let taken: BTreeSet<String> = claims.values().chain(of_other_volumes).cloned().collect();
    let mut by_identity = BTreeMap::new();
    for (key, identity) in new_volumes {
        let mut claim = label_of(&[key]);
        if taken.contains(&claim) {
            claim = label_of(&[key, &short_hash(&identity, 6)]);
        }

        claims.insert(key.clone(), by_identity.entry(identity).or_insert(claim).clone());
    }

    claims
}

fn existing_claim(key: &str, identity: &str, existing: &ExistingClaims) -> Option<String> {
    let usual = label_of(&[key]);
    let is_same_volume = |recorded: &Option<String>| recorded.as_deref() == Some(identity);

    if existing.get(&usual).is_some_and(|recorded| recorded.is_none() || is_same_volume(recorded)) {
        return Some(usual);
    }
    existing.iter().find(|(_, recorded)| is_same_volume(recorded)).map(|(claim, _)| claim.clone())
}

/// Omits the project name, which restoring a backup can change. An explicit `name` is hashed because it may come from a
/// variable.
fn identity(project: &ComposeProject, key: &str, volume: &ComposeVolume) -> String {
    let Some(name) = &volume.name else { return key.to_owned() };

    // Docker calls a volume without a `name` PROJECT_KEY.
    match name.value.strip_prefix(&format!("{}_", project.name)) {
        Some(other_key) if other_key == key || !name.from_variable => other_key.to_owned(),
        _ => format!("#{}", short_hash(&name.value, 16)),
    }
}

/// Whether a bind mount can result in a PVC of this name.
#[must_use]
pub fn is_bind_mount_name(claim: &str) -> bool {
    let inner = claim.strip_prefix("outer-").unwrap_or(claim);

    [NODE_CLAIM, PROJECT_PATHS_CLAIM].contains(&claim)
        || inner == "dir"
        || inner.starts_with("dir-")
        || [TREE_CLAIM, HOST_PATH_CLAIM_PREFIX].iter().any(|prefix| claim.starts_with(prefix))
}

/// The path below the project directory of which a path in the uploaded tree is a copy.
#[must_use]
pub fn uploaded_source(sub_path: &str) -> Option<&str> {
    Path::new(sub_path).strip_prefix(TREE_DIRECTORY).ok()?.to_str()
}
