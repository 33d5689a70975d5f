//! Connects pods with the external volumes (CSI and NFS) that the crate `minipod_nodeagent_storage` mounts. Such a
//! volume is mounted outside of the pod's directory, which has only a symbolic link to it. So the removal of a pod
//! cannot reach the data.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use minipod_fs::{FileError, file_error};
use minipod_nodeagent_storage::{MountedVolume, Mounter, MounterConfig, PodVolumeHooks};
use minipod_podshim::protocol::Device;
use minipod_proto::Resource;
use minipod_proto::references::Reference;
use minipod_proto::v1::{Container, Pod, Volume};

use super::claims::Files;
use super::{VolumeError, claims, fs_group, prepare_host_path};
use crate::api::sources::{CLAIM_VOLUME, Content};
use crate::api::tokens::Tokens;
use crate::kubelet_dirs::KubeletDirs;
use crate::node::local::LocalNode;
use crate::paths::{Paths, PodPaths};
use crate::pod_context::PodContext;

/// Creates the node's mounter, which uses the same connection as `tokens`.
///
/// # Errors
/// When the record of a mount cannot be read.
pub fn mounter(
    node: &LocalNode,
    paths: &Paths,
    dirs: KubeletDirs,
    tokens: &Tokens,
    hooks: Arc<dyn PodVolumeHooks>,
) -> Result<Arc<Mounter>, FileError> {
    Mounter::load(MounterConfig {
        node: node.name.clone(),
        boot_id: node.machine.info.boot_id.clone(),
        records_dir: paths.mount_records(),
        on_machine: Arc::new(move |path| dirs.on_machine(path)),
        session: tokens.sessions(),
        hooks,
    })
}

/// Whether the volume is external. A PersistentVolumeClaim that `find` does not know yet is not.
#[must_use]
pub fn is_external(pod: &Pod, volume: &Volume, find: impl FnOnce(&Reference) -> Option<Arc<Content>>) -> bool {
    let claim = minipod_proto::claims::of_volume(pod, volume).map(Reference::Claim);
    let known = claim.and_then(|claim| find(&claim));
    volume.csi.is_some() || volume.nfs.is_some() || known.is_some_and(|known| known.file(CLAIM_VOLUME).is_some())
}

/// The host path of a mounted volume. Blocks, indefinitely if the file server is down.
///
/// # Errors
/// When the volume is not what the pod needs.
pub fn path_on_host(
    pod: &Pod,
    volume: &str,
    mounted: MountedVolume,
    pod_context: &PodContext,
) -> Result<PathBuf, VolumeError> {
    check_mode(pod, volume, matches!(mounted, MountedVolume::Device(_)))?;
    match mounted {
        MountedVolume::Directory { path, .. }
        | MountedVolume::LocalDirectory { path, .. }
        | MountedVolume::Device(path) => Ok(path),
        MountedVolume::HostPath(source) => prepare_host_path(volume, &source, pod_context),
    }
}

/// Changes the group of the files in `dir` to the pod's fsGroup. Blocks until that is done or `stop` is set.
///
/// This happens only while no pod has a link to `dir`. A running database may not tolerate changes to its file modes.
///
/// # Errors
/// When a file's group cannot be changed.
pub fn change_group(pod: &Pod, dir: &Path, paths: &Paths, stop: &AtomicBool) -> Result<(), FileError> {
    let Some(group) = fs_group(pod) else { return Ok(()) };
    let top = dir.metadata().map_err(file_error("look at", dir))?;
    // An inline volume is new after a reboot, although the pod's link is old.
    let user = claims::pods_linked_to(paths, |target| target == dir).pop();
    let is_in_use = user.is_some_and(|user| user != pod.uid() || top.gid() == group);
    if can_skip_group_change(pod, &top, group) || is_in_use {
        return Ok(());
    }
    claims::change_group_of_tree(dir, group, Files::All, stop).map_err(file_error("give to the pod's group", dir))
}

/// Applies a running pod's fsGroup to files that a driver has added. Blocks.
///
/// # Errors
/// When a file's group cannot be changed.
pub fn reapply_fs_group(pod: &Pod, dir: &Path) -> Result<(), FileError> {
    let Some(group) = fs_group(pod) else { return Ok(()) };
    if dir.metadata().is_ok_and(|top| can_skip_group_change(pod, &top, group)) {
        return Ok(());
    }
    claims::change_group_of_tree(dir, group, Files::OfOtherGroups, &AtomicBool::new(false))
        .map_err(file_error("give to the pod's group", dir))
}

/// Whether `fsGroupChangePolicy` is `OnRootMismatch` and the volume's root already matches.
fn can_skip_group_change(pod: &Pod, top: &Metadata, group: u32) -> bool {
    let policy = pod.spec().security_context.as_ref().map(|context| context.fs_group_change_policy.as_str());
    policy == Some("OnRootMismatch") && top.gid() == group && top.mode() & 0o2070 == 0o2070
}

/// Checks that containers list a block device only in `volumeDevices`, and a directory only in `volumeMounts`.
pub(super) fn check_mode(pod: &Pod, volume: &str, is_block: bool) -> Result<(), VolumeError> {
    let is_wrong = |container: &Container| match is_block {
        true => container.volume_mounts.iter().any(|mount| mount.name == volume),
        false => container.volume_devices.iter().any(|device| device.name == volume),
    };
    if pod.spec().all_containers().any(is_wrong) {
        let (mode, list) = if is_block { ("Block", "volumeMounts") } else { ("Filesystem", "volumeDevices") };
        return Err(VolumeError::Mode { volume: volume.to_owned(), mode, list });
    }
    Ok(())
}

/// The block devices of a container.
#[must_use]
pub fn devices(pod: &Pod, container: &Container, paths: &PodPaths) -> Vec<Device> {
    let is_read_only = |name: &str| pod.spec().volumes.iter().any(|it| it.name == name && super::is_read_only(it));
    let devices = container.volume_devices.iter().map(|device| Device {
        host_path: paths.volume(&device.name).to_string_lossy().into_owned(),
        container_path: Path::new("/").join(&device.device_path).to_string_lossy().into_owned(),
        permissions: if is_read_only(&device.name) { "r" } else { "rw" }.to_owned(),
        // The container has a device file of its own, so its users can get access without a change on the node.
        gid: fs_group(pod),
        mode: fs_group(pod).map(|_| 0o660),
        ..Device::default()
    });
    devices.collect()
}
