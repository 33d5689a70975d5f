//! Connects pods with the volumes that the crate `minipod_nodeagent_storage` mounts. Such a volume is mounted outside
//! of the pod's directory, which has only a symbolic link to it. So the removal of a pod cannot reach the data.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_nodeagent_storage::{Mounted, Mounter, Settings};
use minipod_podshim::file_error::{FileError, file_error};
use minipod_podshim::protocol::Device;
use minipod_proto::references::Reference;
use minipod_proto::v1::{Container, Pod, Volume};

use super::{VolumeError, claims, fs_group, prepare_host_path};
use crate::api::sources::CLAIM_VOLUME;
use crate::api::tokens::Tokens;
use crate::kubelet_dirs::KubeletDirs;
use crate::node::local::LocalNode;
use crate::paths::{Paths, PodPaths};
use crate::pod_facts::PodFacts;

/// Makes the node's mounter, which uses the same connection as `tokens`.
///
/// # Errors
/// When the record of a mount cannot be read.
pub fn mounter(node: &LocalNode, paths: &Paths, dirs: KubeletDirs, tokens: &Tokens) -> Result<Arc<Mounter>, FileError> {
    Mounter::load(Settings {
        node: node.name.clone(),
        boot_id: node.machine.info.boot_id.clone(),
        records_dir: paths.mount_records(),
        on_machine: Arc::new(move |path| dirs.on_machine(path)),
        session: tokens.sessions(),
    })
}

/// Whether the volume is one of these. A claim that the agent does not know yet is not.
#[must_use]
pub fn is_external(pod: &Pod, volume: &Volume, facts: &PodFacts) -> bool {
    let claim = minipod_proto::claims::of_volume(pod, volume).map(Reference::Claim);
    let known = claim.and_then(|claim| facts.sources.get(&claim));
    volume.csi.is_some() || volume.nfs.is_some() || known.is_some_and(|known| known.file(CLAIM_VOLUME).is_some())
}

/// Makes a mounted volume ready for the pod's containers. Blocks, on a dead file server without an end.
///
/// Returns the failure to give the files to the pod's fsGroup, if there was one. As in Kubernetes, the pod starts
/// nevertheless, because many file servers let no client change owners.
///
/// # Errors
/// When the path is not what the pod needs.
pub fn link(
    pod: &Pod,
    volume: &str,
    mounted: Mounted,
    paths: &PodPaths,
    facts: &PodFacts,
) -> Result<Option<FileError>, VolumeError> {
    check_mode(pod, volume, matches!(mounted, Mounted::Device(_)))?;
    let (path, group): (PathBuf, _) = match mounted {
        Mounted::Directory { path, takes_group } => (path, fs_group(pod).filter(|_| takes_group)),
        Mounted::Device(path) => (path, None),
        Mounted::HostPath(source) => (prepare_host_path(volume, &source, facts)?, None),
    };
    let link = paths.volume(volume);
    let is_first_time = !std::fs::read_link(&link).is_ok_and(|target| target == path);
    let changed = group.map_or(Ok(()), |group| change_group(&path, group, is_first_time && changes_always(pod)));
    claims::replace_link(&link, &path)?;
    Ok(changed.err())
}

fn changes_always(pod: &Pod) -> bool {
    pod.spec().security_context.as_ref().is_none_or(|context| context.fs_group_change_policy != "OnRootMismatch")
}

fn change_group(dir: &Path, group: u32, always: bool) -> Result<(), FileError> {
    let top = dir.metadata().map_err(file_error("look at", dir))?;
    if !always && top.gid() == group && top.mode() & 0o2070 == 0o2070 {
        return Ok(());
    }
    claims::change_group_of_tree(dir, group).map_err(file_error("give to the pod's group", dir))
}

/// Checks that containers name a block device only in `volumeDevices`, and a directory only in `volumeMounts`.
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
