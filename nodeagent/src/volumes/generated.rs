//! Storage for generated files: the volumes of ConfigMaps, Secrets, the downward API and tokens.
//!
//! These files must stay off the disk. All pods of a node share one tmpfs for them, because each mount on the node
//! slows the start of every container. A volume is a directory in this tmpfs, and the pod's data directory has a link
//! to it. A container mounts only the volume's directory, and only for reading. So it can neither see the files of
//! another pod nor fill the tmpfs.
//!
//! The tmpfs is mounted only while a pod has a directory in it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use minipod_fs::{FileError, file_error};
use minipod_podshim::protocol::IdRange;

use super::mounts::{is_mount_point, mount_memory};
use super::removal::remove_tree;
use super::{VolumeError, memory_owner, own};
use crate::paths::PodPaths;

/// With the default size, half of the memory, the volumes of one pod could leave no space for the tokens of other pods.
const OPTIONS: &str = "mode=0700,size=100%";

/// Held from the mount until the tmpfs has an entry, and from the check for entries until the unmount. Otherwise the
/// removal of one pod could send the files of another pod to the disk.
static MOUNTING: Mutex<()> = Mutex::new(());

/// Makes `dir`, a path in the pod's data directory, a link to a directory in memory. An existing volume keeps its
/// files.
pub(super) fn make_dir(paths: &PodPaths, dir: &Path, users: Option<IdRange>) -> Result<(), FileError> {
    if dir.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        // Only a pod that needs a restart has a mount of its own, see `migrate`. Its containers may still use it.
        if is_mount_point(dir)? {
            return Ok(());
        }
        // A reboot has left only the mount point.
        minipod_fs::remove::tree(dir).map_err(file_error("remove", dir))?;
    }

    let tmpfs_path = tmpfs_path_of(paths, dir)?;
    {
        let _guard = MOUNTING.lock().unwrap_or_else(PoisonError::into_inner);
        let top = top_of(paths);
        std::fs::create_dir_all(top).map_err(file_error("create", top))?;
        mount_memory(top, OPTIONS)?;
        std::fs::create_dir_all(&tmpfs_path).map_err(file_error("create", &tmpfs_path))?;
    }
    own(&tmpfs_path, memory_owner(users, None), 0o755)?;
    link(dir, &tmpfs_path).map_err(file_error("create", dir))
}

/// Removes the files in memory that `dir`, a path in the pod's data directory, links to. The link stays.
///
/// # Errors
/// When a file cannot be removed.
pub fn remove_dir(paths: &PodPaths, dir: &Path) -> Result<(), VolumeError> {
    remove_tree(&tmpfs_path_of(paths, dir)?)
}

/// Removes all generated files of the pod. Unmounts the tmpfs if no other pod has files there.
///
/// # Errors
/// When a file cannot be removed, or the tmpfs cannot be unmounted.
pub fn remove_all(paths: &PodPaths) -> Result<(), VolumeError> {
    remove_tree(&paths.generated)?;
    let _guard = MOUNTING.lock().unwrap_or_else(PoisonError::into_inner);
    let top = top_of(paths);
    let is_empty = std::fs::read_dir(top).is_ok_and(|mut entries| entries.next().is_none());
    if is_empty && is_mount_point(top)? {
        let flags = nix::mount::MntFlags::MNT_DETACH | nix::mount::MntFlags::UMOUNT_NOFOLLOW;
        nix::mount::umount2(top, flags).map_err(|errno| file_error("unmount", top)(errno.into()))?;
    }
    Ok(())
}

/// The mount point of the tmpfs.
fn top_of(paths: &PodPaths) -> &Path {
    paths.generated.parent().unwrap_or(&paths.generated)
}

/// The directory in the tmpfs that corresponds to `dir`.
fn tmpfs_path_of(paths: &PodPaths, dir: &Path) -> Result<PathBuf, FileError> {
    let outside = |_| file_error("find the generated files of", dir)(io::ErrorKind::InvalidInput.into());
    Ok(paths.generated.join(dir.strip_prefix(&paths.data).map_err(outside)?))
}

fn link(dir: &Path, tmpfs_path: &Path) -> io::Result<()> {
    match dir.read_link() {
        Ok(target) if target == tmpfs_path => return Ok(()),
        // The data directory has moved.
        Ok(_) => std::fs::remove_file(dir)?,
        Err(_) => dir.parent().map_or(Ok(()), std::fs::create_dir_all)?,
    }
    std::os::unix::fs::symlink(tmpfs_path, dir)
}

#[cfg(test)]
mod tests {
    use nix::sys::statfs::{TMPFS_MAGIC, statfs};

    use super::super::removal::{mounts_below, remove_pod_data, unmount_below};
    use super::*;
    use crate::manifest::Uid;
    use crate::paths::Paths;

    fn make(paths: &PodPaths, volume: &str) -> PathBuf {
        let dir = paths.volume(volume);
        make_dir(paths, &dir, None).expect("make the volume (needs root)");
        assert_eq!(statfs(&dir).expect("statfs").filesystem_type(), TMPFS_MAGIC);
        dir
    }

    #[test]
    fn all_pods_share_one_mount_that_is_removed_with_the_last_pod() {
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path());
        let [one, two] = ["one", "two"].map(|uid| paths.pod(&Uid(uid.into())));
        for (pod, volume) in [(&one, "a"), (&one, "b"), (&two, "a"), (&two, "b")] {
            std::fs::write(make(pod, volume).join("key"), volume).expect("write");
        }

        assert_eq!(mounts_below(dir.path()).expect("mounts").len(), 1);
        remove_pod_data(&one).expect("remove");
        remove_dir(&two, &two.volume("b")).expect("remove");
        assert!(!one.generated.exists() && !two.volume("b").exists());
        assert_eq!(std::fs::read_to_string(make(&two, "a").join("key")).expect("read"), "a");

        remove_pod_data(&two).expect("remove");
        assert_eq!(mounts_below(dir.path()).expect("mounts"), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_mounted_volume_stays_until_a_reboot() {
        let dir = tempfile::tempdir().expect("tempdir");
        let pod = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        let volume = pod.volume("v");
        std::fs::create_dir_all(&volume).expect("create");
        mount_memory(&volume, "mode=0755").expect("mount (needs root)");
        std::fs::write(volume.join("key"), "old").expect("write");
        assert!(make(&pod, "v").join("key").exists());

        // The first reboot leaves a mount point, and the second a dangling link.
        for _ in 0..2 {
            unmount_below(dir.path()).expect("unmount");
            assert!(!make(&pod, "v").join("key").exists());
            std::fs::write(volume.join("key"), "new").expect("write");
        }

        remove_pod_data(&pod).expect("remove");
        assert_eq!(std::fs::read_dir(top_of(&pod)).expect("list").count(), 0, "nothing was written to the disk");
    }
}
