//! The node agent's steps that mount and unmount a pod's external volumes: CSI volumes, network file systems and
//! PersistentVolumes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minipod_nodeagent_storage::{MountError, MountRequest, MountedVolume};
use minipod_proto::Resource;
use minipod_proto::v1::{Container, PodVolumeName, Volume};
use minipod_volume_binding::writers;

use super::{StepContext, StepError, blocking, container, unless_cancelled};
use crate::report::chain;
use crate::volumes::claims::replace_link;
use crate::volumes::host_disks::HostDisks;
use crate::volumes::{VolumeError, external, fs_group};

/// After this long, an event explains what the pod is waiting for. Waiting for a driver to start or a volume to attach
/// has shorter timeouts with their own messages.
const SLOW: Duration = Duration::from_secs(20);

/// Returns the names of the external volumes among these, and mounts those that a container uses.
pub(super) async fn mount(context: &StepContext, volumes: &[&Volume]) -> Result<Vec<String>, StepError> {
    let mut names = Vec::new();
    for volume in volumes.iter().filter(|volume| is_external(context, volume)) {
        if context.pod.spec().all_containers().any(|container| uses(container, volume)) {
            mount_with_warning(context, volume.name.clone()).await?;
        }

        names.push(volume.name.clone());
    }

    Ok(names)
}

/// Mounts any volumes that are missing when a container is about to start. An ephemeral container or an injected
/// sidecar may be the first to use a volume. And if something else has unmounted one, the container must not get the
/// empty mount point.
pub(super) async fn mount_missing(context: &StepContext, name: &str) -> Result<(), StepError> {
    for volume in context.pod.spec().volumes.iter().filter(|volume| is_external(context, volume)) {
        let is_linked = context.paths().volume(&volume.name).is_symlink();
        if !is_linked && uses(&*container(context, name)?, volume) {
            Box::pin(mount_with_warning(context, volume.name.clone())).await?;
        }
    }

    for volume in context.host.mounter.lost_mounts(&context.uid.0) {
        Box::pin(mount_with_warning(context, volume)).await?;
    }

    Ok(())
}

fn is_external(context: &StepContext, volume: &Volume) -> bool {
    external::is_external(&context.pod, volume, |claim| context.host.sources.get(context.pod.namespace(), claim))
}

fn uses(container: &Container, volume: &Volume) -> bool {
    container.volume_mounts.iter().any(|mount| mount.name == volume.name)
        || container.volume_devices.iter().any(|device| device.name == volume.name)
}

async fn mount_with_warning(context: &StepContext, volume: String) -> Result<(), StepError> {
    let slow = format!("volume {volume:?} is not ready yet: its driver, disk or server is slow or silent");
    warn_if_slow(context, "FailedMount", slow, mount_one(context, volume)).await
}

async fn mount_one(context: &StepContext, volume: String) -> Result<(), StepError> {
    let kubelet_dirs = context.host.kubelet_dirs.clone();
    blocking(move || Ok(kubelet_dirs.prepare()?)).await?;

    let namespace = context.pod.namespace().to_owned();
    let pod = context.pod.name().to_owned();
    let name = PodVolumeName { namespace, pod, uid: context.uid.0.clone(), volume: volume.clone() };
    let request = MountRequest { name, fs_group: fs_group(&context.pod), cancelled: &context.cancelled };
    let mounted = match context.host.mounter.mount(request).await {
        Ok(mounted) => mounted,
        Err(MountError::Cancelled) => return Err(StepError::Cancelled),
        Err(source) => return Err(VolumeError::Mount { volume, source: Box::new(source) }.into()),
    };

    let link = context.paths().volume(&volume);
    let stop = Arc::new(AtomicBool::new(false));
    let work = tokio::task::spawn_blocking({
        let context = context.clone();
        let stop = Arc::clone(&stop);
        move || prepare_mounted_volume(&context, &volume, mounted, &stop)
    });

    let ready = unless_cancelled(context, async { work.await.map_err(|_| StepError::Interrupted) }).await;
    stop.store(true, Ordering::Relaxed);

    let path = ready??;
    blocking(move || Ok(replace_link(&link, &path)?)).await.map(drop)
}

/// Returns the volume's path. As in Kubernetes, the pod starts even if applying fsGroup fails, because many file
/// servers do not let clients change ownership.
fn prepare_mounted_volume(
    context: &StepContext,
    volume: &str,
    mounted: MountedVolume,
    stop: &AtomicBool,
) -> Result<PathBuf, VolumeError> {
    let pod_context = context.host.pod_context(&context.pod);
    crate::volumes::finish_restores(&context.pod, &context.host.paths.claims(), &pod_context)?;

    if let Some(path) = directory_of_node(context, &mounted)
        && writers::is_mounted_writable(&context.pod, volume)
    {
        HostDisks(context.host.paths.host_disks()).check_for_pod(&context.pod, &path)?;
    }

    let takes_group = matches!(
        mounted,
        MountedVolume::Directory { takes_group: true, .. } | MountedVolume::LocalDirectory { takes_group: true, .. }
    );
    let path = external::path_on_host(&context.pod, volume, mounted, &pod_context)?;
    if takes_group && let Err(error) = external::change_group(&context.pod, &path, &context.host.paths, stop) {
        context.warn("", "FailedFSGroup", format!("files of volume {volume:?} keep their group: {}", chain(&error)));
    }

    Ok(path)
}

/// The path of a PersistentVolume that is on a disk which the node's administrator mounts.
fn directory_of_node(context: &StepContext, mounted: &MountedVolume) -> Option<PathBuf> {
    match mounted {
        MountedVolume::LocalDirectory { path, .. } => Some(path.clone()),
        MountedVolume::HostPath(source) if writers::may_have_data(source) => {
            Some(context.host.kubelet_dirs.on_machine(Path::new(&source.path)))
        }
        _ => None,
    }
}

/// Unmounts the pod's external volumes.
pub(super) async fn unmount(context: &StepContext) -> Result<(), StepError> {
    if !context.host.mounter.has_mounts(&context.uid.0) {
        return Ok(());
    }

    // The unmount may take arbitrarily long, and other pods need the devices and the disk space.
    let ended = context.clone();
    blocking(move || super::directories::free_resources(&ended)).await?;

    let slow = "a volume is not unmounted yet: its driver, disk or server is slow or silent".to_owned();
    let unmounted = Box::pin(context.host.mounter.unmount(&context.uid.0));
    match warn_if_slow(context, "FailedUnmount", slow, unmounted).await.pop() {
        Some((volume, source)) => Err(VolumeError::Unmount { volume, source: Box::new(source) }.into()),
        None => Ok(()),
    }
}

async fn warn_if_slow<T>(context: &StepContext, reason: &str, message: String, work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    if let Ok(result) = tokio::time::timeout(SLOW, &mut work).await {
        return result;
    }

    context.warn("", reason, message);
    work.await
}
