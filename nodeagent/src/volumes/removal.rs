//! Removes the directories of pods and PersistentVolumeClaims. Unmounts everything that is mounted in them.

use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};

use super::{VolumeError, generated};
use crate::paths::PodPaths;
use minipod_fs::{FileError, file_error, mountinfo};

/// Removes the pod's generated files (such as ConfigMap and Secret volumes) and its data directory.
///
/// # Errors
/// As [`remove_tree`].
pub fn remove_pod_data(paths: &PodPaths) -> Result<(), VolumeError> {
    // The data directory is removed last. As long as it exists, a restarted agent repeats the removal.
    generated::remove_all(paths)?;
    remove_tree(&paths.data)
}

/// Removes a directory of a pod with everything in it. Unmounts each mount that it finds, and never deletes mounted
/// files. It does not read the node's mount table, which grows with the volumes of other pods.
///
/// # Errors
/// When something stays mounted, or a file cannot be removed. A missing directory is not an error.
pub fn remove_tree(dir: &Path) -> Result<(), VolumeError> {
    match dir.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        // The mounts and the files behind a link are not the pod's.
        Ok(found) if found.is_symlink() => return Ok(std::fs::remove_file(dir).map_err(file_error("remove", dir))?),
        _ => {}
    }

    match minipod_fs::remove::tree_with_mount_points(dir) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Err(VolumeError::StillMounted(dir.to_owned())),
        // `NotFound` may be about a single file that something else has removed. So it counts as an error if the
        // directory still exists.
        Err(error) if error.kind() != io::ErrorKind::NotFound || dir.symlink_metadata().is_ok() => {
            Err(file_error("remove", dir)(error).into())
        }
        _ => Ok(()),
    }
}

/// Unmounts everything at or below `dir`.
pub(crate) fn unmount_below(dir: &Path) -> Result<(), FileError> {
    mounts_below(dir)?.iter().rev().try_for_each(|mount| {
        umount2(mount, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
            .map_err(|errno| file_error("unmount", mount)(errno.into()))
    })
}

/// Mount points at or below `dir`, the innermost last.
pub(crate) fn mounts_below(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let file = Path::new(mountinfo::OF_PROCESS);
    let text = std::fs::read(file).map_err(file_error("read", file))?;
    // The kernel's list contains resolved paths.
    let dir = match dir.canonicalize() {
        Ok(dir) => dir,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(file_error("resolve", dir)(error)),
    };
    Ok(mountinfo::parse(&text).map(|mount| mount.point()).filter(|point| point.starts_with(&dir)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that this thread has read so far.
    fn bytes_read() -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/io").expect("the thread's counters");
        text.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("rchar")
    }

    #[test]
    fn pod_teardown_does_not_read_the_mounts_of_other_pods() {
        const OTHER_PODS: usize = 20;
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = crate::paths::Paths::new(dir.path(), dir.path());
        let pod = |number: usize| paths.pod(&crate::manifest::Uid(number.to_string()));
        let add_pod = |number: usize| {
            let volume = pod(number).volume("memory");
            std::fs::create_dir_all(&volume).expect("create");
            super::super::mounts::mount_memory(&volume, "size=4k").expect("mount (needs root)");
        };
        (0..=OTHER_PODS).for_each(add_pod);

        let before = bytes_read();
        remove_pod_data(&pod(0)).expect("remove");
        let read = bytes_read() - before;
        assert!(!pod(0).data.exists());

        remove_tree(&paths.pods_data()).expect("remove the others");
        assert!(read < 500, "the removal has read {read} bytes");
    }
}
