//! Bind-mounts the PVCs and emptyDirs of all pods below `/var/lib/kubelet/pods`, where backup
//! tools expect them.
//!
//! A careless `rm -r` of that directory would delete the data. So these *mirrors* only exist while the node has a
//! *reader*: a pod that mounts the directory. A mirror is removed before the pod's link to its PVC, so it never
//! outlives the pod's use of the PVC, which moves, restores and deletions wait for. All functions block.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

use minipod_fs::{FileError, file_error};
use minipod_nodeagent_storage::{MirrorKind, MountError};
use minipod_podshim::mounts;
use minipod_proto::Resource;
use minipod_proto::references::Reference;
use minipod_proto::v1::{Pod, Volume, VolumeMount};
use minipod_proto::volume_data::split_copy_id;
use nix::mount::MsFlags;

use super::host::PodHost;
use crate::api::events::{Severity, pod_event};
use crate::api::sources::{CLAIM_UID, CLAIM_VOLUME};
use crate::kubelet_dirs::KUBELET_DIR;
use crate::manifest::Uid;
use crate::manifest::sidecars::volumes_of;
use crate::report::chain;
use crate::volumes::VolumeError;

/// A marker file in a reader's data directory.
const READER_MARKER: &str = "reads-volumes";

/// Creates the mirrors that are needed once this pod has its volumes. A failed mirror does not block any pod.
pub(super) fn add(host: &PodHost, uid: &Uid, pod: &Pod) -> Result<(), FileError> {
    if is_reader(pod) {
        // An injected sidecar's hostPath is prepared later, and the shared mount would then cover the mirrors.
        host.kubelet_dirs.prepare()?;
        let mark = host.paths.pod(uid).data.join(READER_MARKER);
        File::create(&mark).map_err(file_error("create", &mark))?;
        for (uid, state) in host.states.all().iter().filter(|(_, state)| !state.pod.is_terminal()) {
            mirror_pod(host, uid, &state.pod);
        }
    } else if has_reader(host) {
        mirror_pod(host, uid, pod);
    }

    Ok(())
}

/// Removes the pod's mirrors. None can be added while the caller holds the returned lock.
pub(super) fn remove(host: &PodHost, uid: &Uid) -> Result<Option<File>, VolumeError> {
    let lock = lock(&host.paths.pod(uid).data);
    host.mounter.remove_mirrors(&uid.0).map_err(|error| VolumeError::Mirror(Box::new(error)))?;
    Ok(lock)
}

/// A storage driver does not count as a reader. It mounts the directory `Bidirectional`, to add its own volumes.
fn is_reader(pod: &Pod) -> bool {
    let pods = Path::new(KUBELET_DIR).join("pods");
    let shows_pods = |volume: &&Volume| {
        let path = volume.host_path.as_ref().map(|source| Path::new(&source.path));
        path.is_some_and(|path| path == pods || path == Path::new(KUBELET_DIR))
    };
    pod.spec().volumes.iter().filter(shows_pods).any(|volume| {
        let reads = |mount: &VolumeMount| mount.name == volume.name && mount.mount_propagation != "Bidirectional";
        pod.spec().all_containers().any(|container| container.volume_mounts.iter().any(reads))
    })
}

fn has_reader(host: &PodHost) -> bool {
    let pods = || host.paths.pods_data().read_dir().into_iter().flatten().flatten();
    host.kubelet_dirs.kubelet().exists() && pods().any(|pod| pod.path().join(READER_MARKER).exists())
}

/// Locks a pod's data directory. `None` if it is gone.
fn lock(dir: &Path) -> Option<File> {
    File::open(dir).ok().filter(|file| file.lock().is_ok() && dir.exists())
}

fn mirror_pod(host: &PodHost, uid: &Uid, pod: &Pod) {
    let paths = host.paths.pod(uid);
    let Some(_lock) = lock(&paths.data) else { return };
    let mut errors = Vec::from_iter(host.mounter.make_pod_dir(&uid.0).err().map(MountError::from));
    for volume in volumes_of(pod.spec(), None) {
        let Some((kind, name)) = location_of(host, pod, volume) else { continue };
        let source = paths.volume(&volume.name);
        let is_in_place = source.read_link().is_ok_and(|target| target.starts_with(host.kubelet_dirs.kubelet()));
        if !is_in_place && source.is_dir() {
            errors.extend(host.mounter.mirror(&uid.0, kind, &name, &source, bind_privately).err());
        }
    }

    for error in errors {
        let message = format!("backup programs will miss a volume in {KUBELET_DIR}/pods: {}", chain(&error));
        host.outbox.event(pod_event(pod, uid, Severity::Warning, "FailedMount", message));
    }
}

fn bind_privately(source: &Path, target: &Path) -> std::io::Result<()> {
    let tree = mounts::open_tree(File::open(source)?.as_fd(), c"", false)?;
    // Otherwise the mirror would share the mounts within the volume, and removing it would unmount them there too.
    mounts::set_attributes(&tree, false, 0, MsFlags::MS_PRIVATE.bits())?;
    Ok(mounts::attach(tree, File::open(target)?)?)
}

/// The kind and name of a volume's mirror. A PVC's mirror is named after its PersistentVolume.
fn location_of(host: &PodHost, pod: &Pod, volume: &Volume) -> Option<(MirrorKind, String)> {
    if volume.empty_dir.is_some() {
        return Some((MirrorKind::EmptyDir, volume.name.clone()));
    }
    let claim = host.sources.get(pod.namespace(), &Reference::Claim(minipod_proto::claims::of_volume(pod, volume)?))?;
    let text = |key| String::from_utf8(claim.file(key)?.clone()).ok();
    let name = text(CLAIM_VOLUME).or_else(|| Some(format!("pvc-{}", split_copy_id(&text(CLAIM_UID)?).0)))?;
    Path::new(&name).file_name().is_some_and(|last| *last == *name).then_some((MirrorKind::Local, name))
}
