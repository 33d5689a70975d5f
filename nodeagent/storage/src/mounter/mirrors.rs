//! Mounts and removes *mirrors*: bind mounts that expose a volume's directory to backup tools, at the path where a
//! kubelet would have it. No container of the pod uses a mirror, so it is not recorded on disk as other mounts are. All
//! functions block.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use minipod_fs::{FileError, file_error};
use nix::mount::{MntFlags, umount2};

use super::Mounter;
use crate::layout::{self, MirrorKind};
use crate::{MountError, mount_points};

impl Mounter {
    /// Creates the pod's directory. Velero's agent does not start unless each running pod has one.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn make_pod_dir(&self, pod_uid: &str) -> Result<(), FileError> {
        mount_points::make(&(self.on_machine)(&layout::volumes(pod_uid)))
    }

    /// Exposes the directory `source` as the pod's volume `name`. `bind` mounts a source on a target. The caller passes
    /// it, because a private bind mount needs system calls that only `unsafe` code can make.
    ///
    /// # Errors
    /// When the mount fails. No empty directory is left behind, because a backup would mistake it for the volume.
    pub fn mirror(
        &self,
        pod_uid: &str,
        kind: MirrorKind,
        name: &str,
        source: &Path,
        bind: fn(&Path, &Path) -> io::Result<()>,
    ) -> Result<(), MountError> {
        let target = (self.on_machine)(&kind.dir(pod_uid).join(name));
        let identity = |dir: &Path| dir.metadata().map(|found| (found.dev(), found.ino())).ok();
        if identity(source) == identity(&target) {
            return Ok(());
        }
        remove(&target)?;
        mount_points::make(&target)?;
        bind(source, &target).or_else(|error| remove(&target).and(Err(file_error("mount on", &target)(error).into())))
    }

    /// Removes the pod's mirrors, and any directories left empty.
    ///
    /// # Errors
    /// When a mirror cannot be removed.
    pub fn remove_mirrors(&self, pod_uid: &str) -> Result<(), MountError> {
        for dir in [MirrorKind::Local, MirrorKind::EmptyDir].map(|kind| kind.dir(pod_uid)) {
            for entry in (self.on_machine)(&dir).read_dir().into_iter().flatten().flatten() {
                if self.records.get(&dir.join(entry.file_name())).is_none() {
                    remove(&entry.path())?;
                }
            }
            for dir in [dir.as_path()].into_iter().chain(layout::own_parents(&dir)) {
                // This fails for a directory that other volumes still use.
                let _ = std::fs::remove_dir((self.on_machine)(dir));
            }
        }

        Ok(())
    }
}

/// Removing the mount point also detaches the copies of the mount in containers, which would keep a disk busy.
fn remove(target: &Path) -> Result<(), MountError> {
    while umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {}
    mount_points::remove(target)
}
