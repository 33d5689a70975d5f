//! A pod's ServiceAccount token volume, with the files `token`, `ca.crt` and `namespace`. The agent creates it in place
//! of the projected volume in the pod's spec. The agent also creates it for older pods, whose spec has no such volume.

use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use minipod_fs::{FileError, file_error};
use minipod_proto::Resource;
use minipod_proto::accounts::{TokenSpec, mounts_token};
use minipod_proto::v1::Pod;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::publish::{File, Files, is_published, publish};
use super::{WriteInputs, fs_group, generated, memory_owner, own};
use crate::paths::PodPaths;

/// The name of the volume's directory.
const NAME: &str = "account";

/// The volume's directory, if the pod has the volume.
#[must_use]
pub fn find(paths: &PodPaths) -> Option<PathBuf> {
    [paths.run.join(NAME), paths.data.join(NAME)].into_iter().find(|dir| is_published(dir))
}

/// Whether the pod already has a volume that can hold a token: the account's volume or a projected volume.
#[must_use]
pub fn has_token_volume(pod: &Pod, paths: &PodPaths) -> bool {
    let mut projected = pod.spec().volumes.iter().filter(|volume| volume.projected.is_some());
    find(paths).is_some() || projected.any(|volume| is_published(&paths.volume(&volume.name)))
}

/// Creates the volume, unless the pod opts out of the token or has no service account. The token must stay off the
/// disk. On most machines the pod's run directory (`paths.run`) is a tmpfs, so a plain directory there is enough.
/// Otherwise the volume goes on the shared tmpfs for [`generated`] files.
pub(super) fn prepare(pod: &Pod, paths: &PodPaths, inputs: WriteInputs<'_>) -> Result<(), FileError> {
    if !mounts_token(pod.spec()) {
        return Ok(());
    }

    let is_run_in_memory = statfs(&paths.run).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
    let dir = if is_run_in_memory { &paths.run } else { &paths.data }.join(NAME);
    let (_, _, users) = inputs;
    if is_run_in_memory {
        std::fs::create_dir_all(&dir).map_err(file_error("create", &dir))?;
        own(&dir, memory_owner(users, None), 0o755)?;
    } else {
        generated::make_dir(paths, &dir, users)?;
    }

    write(pod, &dir, inputs)
}

/// Writes the pod's newest token into the volume. If the agent has not fetched a token yet, the volume keeps its files.
pub(super) fn refresh(pod: &Pod, paths: &PodPaths, inputs: WriteInputs<'_>) -> Result<(), FileError> {
    let (pod_context, ..) = inputs;
    if !pod_context.tokens.contains_key(&TokenSpec::AUTOMATIC) {
        return Ok(());
    }
    find(paths).map_or(Ok(()), |dir| write(pod, &dir, inputs))
}

/// Removes the volume from the pod's run directory. That directory stays until the Pod object is deleted, and the token
/// of a finished pod should not stay that long.
///
/// # Errors
/// When a file cannot be removed.
pub fn remove(paths: &PodPaths) -> Result<(), FileError> {
    let dir = paths.run.join(NAME);
    if dir.exists() { std::fs::remove_dir_all(&dir).map_err(file_error("remove", &dir)) } else { Ok(()) }
}

fn write(pod: &Pod, dir: &Path, (pod_context, writing, users): WriteInputs<'_>) -> Result<(), FileError> {
    let file = |name: &str, text: &str| (name.to_owned(), File { bytes: text.into(), mode: 0o644 });
    let mut files = Files::from([file("namespace", pod.namespace())]);
    if let Some(token) = pod_context.tokens.get(&TokenSpec::AUTOMATIC) {
        files.extend([file("token", &token.text), file("ca.crt", &token.authority)]);
    }
    let _guard = writing.lock().unwrap_or_else(PoisonError::into_inner);
    publish(dir, &files, memory_owner(users, fs_group(pod))).map(drop).map_err(file_error("write the files of", dir))
}
