//! Changes single ConfigMap and Secret volumes of a running pod, for an [in-place update](minipod_proto::in_place).

use minipod_proto::v1::{Pod, Volume};

use super::removal::remove_tree;
use super::{VolumeError, WriteInputs, generated, projection, publish, write_files};
use crate::paths::PodPaths;
use crate::pod_context::PodContext;

/// Whether the volume's files must stay as they are, because the old container may still be reading them.
pub(super) fn is_held(pod: &Pod, volume: &Volume) -> bool {
    minipod_proto::in_place::is_pending(pod)
        && pod.spec().in_place_update().is_some_and(|update| update.volumes.contains(&volume.name))
}

/// Computes the volume's files without writing them.
///
/// # Errors
/// When a source or a key is missing.
pub fn check(pod: &Pod, volume: &Volume, pod_context: &PodContext) -> Result<(), VolumeError> {
    let files = projection::files(pod, volume, pod_context);
    files.map(drop).map_err(|source| VolumeError::Projection { volume: volume.name.clone(), source })
}

/// Creates the volume, or updates its files. As in any pod, a volume that is up to date keeps its files if their source is deleted.
///
/// # Errors
/// When a source is missing, or a file cannot be written.
pub fn update(pod: &Pod, volume: &Volume, paths: &PodPaths, inputs: WriteInputs<'_>) -> Result<(), VolumeError> {
    let has_files = publish::is_published(&paths.volume(&volume.name)) && !is_held(pod, volume);
    match write(pod, volume, paths, inputs) {
        Err(VolumeError::Projection { .. }) if has_files => Ok(()),
        result => result,
    }
}

/// Creates a volume with generated files, or updates them.
pub(super) fn write(pod: &Pod, volume: &Volume, paths: &PodPaths, inputs: WriteInputs<'_>) -> Result<(), VolumeError> {
    let (_, _, users) = inputs;
    let dir = paths.volume(&volume.name);
    generated::make_dir(paths, &dir, users)?;
    write_files(pod, volume, &dir, inputs)
}

/// Removes a volume with generated files.
///
/// # Errors
/// When a file cannot be removed.
pub fn remove(paths: &PodPaths, volume: &str) -> Result<(), VolumeError> {
    let dir = paths.volume(volume);
    generated::remove_dir(paths, &dir)?;
    remove_tree(&dir)
}
