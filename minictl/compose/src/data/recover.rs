//! `minictl compose data recover`: writes the mounted files that this machine lacks from their copies in the cluster.
//! After a deletion or a restore on another machine, these ConfigMaps and Secrets may be all that is left of them.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress};
use minictl_core::error::CliError;
use minictl_core::files;
use minictl_core::view::text;
use minipod_compose::data_decision::{MountedPath, mounted_paths};
use minipod_compose::data_layout::normalized;
use minipod_compose::object_name;
use minipod_compose::real_files::{self, SnapshotEntry};
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::{KeyToPath, Object, Pod, object};
use minipod_proto::{Kind, templates};

use super::{create_directory, snapshots};
use crate::changes::is_workload;
use crate::project::ThisMachine;
use crate::stored;

/// A file of this machine as the cluster has it.
struct CopiedFile {
    path: PathBuf,
    content: Vec<u8>,
    mode: u32,
}

/// `connection` has the project's namespace.
pub async fn run(connection: &Connection, project: &ComposeProject) -> Result<(), CliError> {
    let is_needed = |kind| matches!(kind, Kind::Deployment | Kind::Job | Kind::ConfigMap | Kind::Secret);
    let stored = stored::list(connection, &connection.namespace, is_needed).await?;
    let sets = stored::replica_sets(connection, &connection.namespace).await?;

    let mut has_written = false;
    for mount in mounted_paths(project) {
        let of_snapshot = snapshot_files(connection, &mount, &stored, &sets).await;
        for file in of_snapshot.or_else(|| copied_files(&mount, &stored)).unwrap_or_default() {
            if write_if_missing(&file)? {
                print_progress!("{} recovered", text::line(&file.path.to_string_lossy()));
                has_written = true;
            }
        }
    }

    if !has_written {
        print_note!("no deployed service has a copy of a file that is missing here");
    }
    Ok(())
}

/// Whether an object is a ConfigMap or a Secret with content.
pub fn has_files(object: &Object) -> bool {
    match &object.kind {
        Some(object::Kind::ConfigMap(map)) => !map.data.is_empty() || !map.binary_data.is_empty(),
        Some(object::Kind::Secret(secret)) => !secret.data.is_empty(),
        _ => false,
    }
}

/// Whether the deployed service has a copy at the mount's target, and this machine has other files.
pub fn is_copy_outdated(mount: &MountedPath, stored: &[Object]) -> bool {
    let Some(copies) = copied_files(mount, stored) else { return false };
    let local = real_files::read_entries(&ThisMachine, &mount.source);

    let is_copied = |file: &SnapshotEntry| {
        let path = file.path_below(&mount.source);
        copies.iter().any(|copy| Some(&copy.path) == path.as_ref() && copy.content == file.bytes)
    };
    !local.is_empty() && (local.len() != copies.len() || !local.iter().all(is_copied))
}

/// The workload that has this container, and its pod template.
fn workload_with<'a>(container: &str, stored: &'a [Object]) -> Option<(&'a Object, Pod)> {
    let workloads = stored.iter().filter(|object| is_workload(object));
    let mut with_pods = workloads.filter_map(|workload| Some((workload, templates::pod_of(workload)?)));

    with_pods.find(|(_, pod)| pod.spec().container(container).is_some())
}

/// `None` if the deployed service has no real file at the mount's target. The newest snapshot may have a broken edit,
/// so that of the last good revision comes first.
async fn snapshot_files(
    connection: &Connection,
    mount: &MountedPath,
    stored: &[Object],
    sets: &[Object],
) -> Option<Vec<CopiedFile>> {
    let container = object_name(&mount.service);
    let (workload, pod) = workload_with(&container, stored)?;
    let file =
        real_files::of_pod(&pod).into_iter().find(|file| file.container == container && file.target == mount.target)?;

    let last_good = snapshots::of_last_good_revision(connection, workload, sets, &file).await;
    let snapshot = last_good.filter(|good| !good.files.is_empty()).or_else(|| snapshots::find(stored, &file))?;

    // A symbolic link stays, and gets its target back.
    let link = std::fs::read_link(&mount.source).map(|target| normalized(&mount.source.with_file_name(target)));
    let root = link.as_ref().unwrap_or(&mount.source);

    let mut files = Vec::new();
    for entry in snapshot.files {
        files.push(CopiedFile { path: entry.path_below(root)?, mode: entry.mode & 0o777, content: entry.bytes });
    }
    Some(files)
}

/// `None` if the deployed service has no copy at the mount's target.
fn copied_files(mount: &MountedPath, stored: &[Object]) -> Option<Vec<CopiedFile>> {
    let container = object_name(&mount.service);
    let (_, pod) = workload_with(&container, stored)?;

    let deployed = pod.spec().container(&container)?.volume_mounts.iter().find(|own| own.mount_path == mount.target)?;
    let volume = pod.spec().volumes.iter().find(|volume| volume.name == deployed.name)?;
    let (kind, name, items) = match (&volume.config_map, &volume.secret) {
        (Some(map), _) => (Kind::ConfigMap, &map.name, &map.items),
        (_, Some(secret)) => (Kind::Secret, &secret.secret_name, &secret.items),
        _ => return None,
    };
    let holder = stored.iter().find(|object| object.kind_of() == Some(kind) && object.meta().name == *name)?;

    let mut files = Vec::new();
    for item in items {
        let is_single_file = !deployed.sub_path.is_empty();
        let path = if is_single_file { mount.source.clone() } else { mount.source.join(&item.path) };
        files.push(CopiedFile { path, content: content_of(holder, &item.key)?, mode: mode_of(kind, item) });
    }
    Some(files)
}

fn content_of(holder: &Object, key: &str) -> Option<Vec<u8>> {
    match holder.kind.as_ref()? {
        object::Kind::ConfigMap(map) => {
            let text = map.data.get(key).map(String::as_bytes);
            text.or_else(|| Some(map.binary_data.get(key)?)).map(<[u8]>::to_vec)
        }
        object::Kind::Secret(secret) => secret.data.get(key).map(|bytes| bytes[..].to_owned()),
        _ => None,
    }
}

/// A mode from which `up` makes the same kind of object again.
fn mode_of(kind: Kind, item: &KeyToPath) -> u32 {
    let mode = if item.mode.is_some_and(|mode| mode & 0o100 != 0) { 0o755 } else { 0o644 };
    if kind == Kind::Secret { mode & 0o700 } else { mode }
}

/// Overwrites nothing. Returns whether it has written the file.
fn write_if_missing(file: &CopiedFile) -> Result<bool, CliError> {
    let path = file.path.as_path();

    // Docker puts an empty directory in place of a missing file. This call fails for anything else.
    let _ = std::fs::remove_dir(path);
    if path.symlink_metadata().is_ok() {
        return Ok(false);
    }

    let directory = path.parent().unwrap_or(Path::new("/"));
    create_directory(directory).map_err(CliError::file("create", directory))?;

    // The next `up` would take a partial file for an edit.
    let partial = path.with_added_extension(format!("recovering-{}", std::process::id()));
    if let Err(error) = write_new(&partial, file).and_then(|()| std::fs::rename(&partial, path)) {
        let _ = std::fs::remove_file(&partial);
        return Err(CliError::file("write", path)(error));
    }

    files::sync_name(path)?;
    Ok(true)
}

fn write_new(path: &Path, file: &CopiedFile) -> std::io::Result<()> {
    let mut opened = File::options().write(true).create_new(true).mode(file.mode).open(path)?;
    opened.write_all(&file.content)?;
    opened.set_permissions(Permissions::from_mode(file.mode))?;
    opened.sync_all()
}
