//! `minictl compose data recover`: writes the project's files and the mounted files that this machine lacks, from their
//! copies in the cluster. After a deletion or a restore on another machine, these may be all that is left of them.

use std::fs::{File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, lchown};
use std::path::Path;

use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress};
use minictl_core::error::CliError;
use minictl_core::files;
use minictl_core::view::text;
use minipod_compose::data_decision::{MountedPath, mounted_paths};
use minipod_compose::data_layout::normalized;
use minipod_compose::object_name;
use minipod_compose::real_files::{self, SnapshotEntry};
use minipod_compose_file::{ComposeOptions, ComposeProblems};
use minipod_proto::v1::{KeyToPath, Object, Pod, object};
use minipod_proto::{Kind, templates};

use super::recovery_plan::{CopiedFile, SavedInputs};
use super::saved_files::{self, FileOwner, SavedFiles};
use super::{create_directory, snapshots};
use crate::changes::is_workload;
use crate::project::{self, ThisMachine};
use crate::stored;

pub async fn run(connection: &Connection, given: ComposeOptions) -> Result<(), CliError> {
    let (local, _) = project::read_partially(&given)?;
    let connection = &connection.in_namespace(&object_name(&local.name));
    let saved = saved_files::read(connection, &connection.namespace).await?;
    let has_saved = saved.is_some();
    let saved = SavedFiles { project: local.name.clone(), ..saved.unwrap_or_default() };

    // The Compose file of a directory above belongs to another project.
    let here = &given.working_directory;
    let is_chosen = !given.files.is_empty() || given.project_directory.is_some();
    let is_found = !local.files.is_empty() && (local.directory == *here || given.project_name.is_none() || !has_saved);
    let directory = if is_chosen || is_found {
        local.directory.clone()
    } else if saved.directory == *here || here.ends_with(&local.name) || has_nothing(here) || !has_saved {
        here.clone()
    } else {
        here.join(&local.name)
    };

    let inputs = SavedInputs::new(&saved, &directory, true);
    let of_last_up = inputs.options();
    let is_covered = !is_found || local.files.iter().all(|file| of_last_up.files.contains(file));
    let has_options = !given.files.is_empty() || !given.env_files.is_empty() || !given.profiles.is_empty();
    let options = if has_saved && is_covered && !has_options { of_last_up } else { given };

    // The user has not read a Compose file that comes from the cluster, so it cannot direct a write elsewhere.
    let is_new = options.files.iter().any(|file| !options.working_directory.join(file).exists());
    let owner = if is_new { saved.owner() } else { None };
    let (mut files, problems) = wanted_files(connection, options, inputs, owner).await?;
    files.retain(CopiedFile::is_missing);
    let (allowed, outside): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|file| !is_new || file.is_inside(&directory));

    let has_written = write_all(&allowed)?;
    if let Some(problems) = problems {
        return Err(CliError::failed(
            problems.to_string(),
            "correct this, and run the command again for the mounted files",
        ));
    }
    if !outside.is_empty() {
        let paths = Vec::from_iter(outside.iter().map(|file| file.path.to_string_lossy())).join(", ");
        let message = format!("these files are outside {}, and not written yet: {paths}", directory.display());
        return Err(CliError::failed(text::line(&message), "if they belong there, run the command again"));
    }

    if !has_written {
        print_note!("the cluster has no copy of a file that is missing here");
    } else if is_new {
        print_how_to_continue(&saved, &directory);
    }
    Ok(())
}

fn has_nothing(directory: &Path) -> bool {
    directory.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

/// The mounted files, which get `owner`, and then those that define the project. The mounted ones are unknown if the
/// project has problems. `connection` has its namespace.
pub(super) async fn wanted_files(
    connection: &Connection,
    options: ComposeOptions,
    inputs: SavedInputs<'_>,
    owner: Option<FileOwner>,
) -> Result<(Vec<CopiedFile>, Option<ComposeProblems>), CliError> {
    let loaded = minipod_compose_file::load_project(&options, &inputs);
    let definition = inputs.into_files();
    let project = match loaded {
        Ok(project) => project,
        Err(problems) => return Ok((definition, Some(problems))),
    };

    let is_needed = |kind| matches!(kind, Kind::Deployment | Kind::Job | Kind::ConfigMap | Kind::Secret);
    let stored = stored::list(connection, &connection.namespace, is_needed).await?;
    let sets = stored::replica_sets(connection, &connection.namespace).await?;

    let mut files = Vec::new();
    for mount in mounted_paths(&project) {
        let of_snapshot = snapshot_files(connection, &mount, &stored, &sets).await;
        let copies = of_snapshot.or_else(|| copied_files(&mount, &stored)).unwrap_or_default();
        files.extend(copies.into_iter().map(|file| CopiedFile { owner, ..file }));
    }

    files.extend(definition);
    Ok((files, None))
}

/// Returns whether a file was missing.
pub(super) fn write_all(files: &[CopiedFile]) -> Result<bool, CliError> {
    let mut has_written = false;
    for file in files {
        if write_if_missing(file)? {
            print_progress!("{} recovered", text::line(&file.path.to_string_lossy()));
            has_written = true;
        }
    }

    Ok(has_written)
}

/// Prints the last `up` as a command for `directory`.
pub(super) fn print_how_to_continue(saved: &SavedFiles, directory: &Path) {
    let mut words = vec![format!("minictl compose -p {}", saved.project)];
    for (flag, paths) in [("-f", &saved.compose_files), ("--env-file", &saved.env_files)] {
        for path in paths.iter().map(|path| saved.relocated(path, directory)) {
            words.push(format!("{flag} {}", path.strip_prefix(directory).unwrap_or(&path).display()));
        }
    }
    words.extend(saved.profiles.iter().map(|profile| format!("--profile {profile}")));

    let line = format!("the project is in {}. After an edit, run there: {} up", directory.display(), words.join(" "));
    print_note!("{}", text::line(&line));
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
        files.push(CopiedFile {
            path: entry.path_below(root)?,
            mode: entry.mode & 0o777,
            content: entry.bytes,
            owner: None,
        });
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
        files.push(CopiedFile {
            path,
            content: content_of(holder, &item.key)?,
            mode: mode_of(kind, item),
            owner: None,
        });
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
    let missing: Vec<&Path> = directory.ancestors().take_while(|outer| !outer.exists()).collect();
    create_directory(directory).map_err(CliError::file("create", directory))?;
    for created in missing {
        set_owner(created, file.owner).map_err(CliError::file("set the owner of", created))?;
    }

    let neighbours = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    for leftover in neighbours.filter(|neighbour| file.has_draft_at(neighbour)) {
        let _ = std::fs::remove_file(leftover);
    }

    // The next `up` would take a partial file for an edit.
    let partial = file.draft();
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
    set_owner(path, file.owner)?;
    opened.sync_all()
}

/// Only root can give a file away, and only to a user of its namespace. For anybody else it stays their own.
fn set_owner(path: &Path, owner: Option<FileOwner>) -> std::io::Result<()> {
    let Some(FileOwner { user, group }) = owner else { return Ok(()) };

    match lchown(path, Some(user), Some(group)) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        changed => changed,
    }
}
