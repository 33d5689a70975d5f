//! Finds the mounted configuration of the services in inactive profiles. The cluster has no other copy of it until such
//! a service starts.

use std::path::Path;

use minipod_compose::data_decision::{MountedPath, PathUsage, mounted_paths};
use minipod_compose_file::ComposeProject;

/// The paths of the project's directory that only inactive services mount. `whole` has all profiles active.
pub(super) fn find(active: &ComposeProject, whole: &ComposeProject) -> Vec<MountedPath> {
    let mounts = mounted_paths(whole);
    let is_active = |mount: &MountedPath| active.services.contains_key(&mount.service);

    // Files of a database from another time must never return among its restored ones.
    let written = mounts.iter().filter(|mount| mount.usage == PathUsage::Written);
    let data = written.filter(|mount| is_active(mount) || mount.source.is_dir());
    let data: Vec<&Path> = data.map(|mount| mount.source.as_path()).collect();

    let mut found = Vec::new();
    for mount in &mounts {
        let source = &mount.source;
        let is_data = data.iter().any(|path| path.starts_with(source) || source.starts_with(path));
        let is_in_use = mounts.iter().any(|other| is_active(other) && source.starts_with(&other.source));

        if source.starts_with(&active.directory) && !is_data && !is_in_use {
            found.push(mount.clone());
        }
    }

    found
}
