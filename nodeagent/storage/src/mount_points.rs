//! Creates, checks and removes mount points. No function here enters a mount, so a dead file server blocks none of
//! them.

use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use minipod_fs::lookup::open_within;
use minipod_fs::{FileError, file_error};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open};
use nix::sys::stat::Mode;

use crate::MountError;

/// Creates a directory and its parents. Only root may enter them, because a volume may be open to all users.
pub(crate) fn make(dir: &Path) -> Result<(), FileError> {
    if is_mounted(dir)? {
        return Ok(());
    }
    std::fs::DirBuilder::new().recursive(true).mode(0o750).create(dir).map_err(file_error("create", dir))
}

/// Whether something is mounted at the path, including a bind mount from the same file system.
pub(crate) fn is_mounted(path: &Path) -> Result<bool, FileError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(true) };
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let how = OpenHow::new().flags(flags | OFlag::O_NOFOLLOW).resolve(ResolveFlag::RESOLVE_NO_XDEV);
    match open(parent, flags, Mode::empty()).and_then(|parent| open_within(&parent, name, how)) {
        Ok(_) | Err(Errno::ENOENT) => Ok(false),
        Err(Errno::EXDEV) => Ok(true),
        Err(errno) => Err(file_error("look at", path)(errno.into())),
    }
}

/// Removes a former mount point, unless it contains data that a pod wrote while the volume was not mounted.
pub(crate) fn remove(path: &Path) -> Result<(), MountError> {
    if is_mounted(path)? {
        return Err(MountError::StillMounted(path.to_owned()));
    }

    let removed = path.symlink_metadata().and_then(|found| match found.is_dir() {
        true => std::fs::remove_dir(path),
        false if found.is_file() && found.len() > 0 => Err(ErrorKind::DirectoryNotEmpty.into()),
        false => std::fs::remove_file(path),
    });

    match minipod_fs::ignore_disk_failure(removed) {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
            tracing::warn!(path = %path.display(), "a former mount point has data, and stays");
            Ok(())
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(file_error("remove", path)(error).into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    use super::*;

    #[test]
    fn removing_a_mount_point_deletes_no_data() {
        let dir = tempfile::tempdir().expect("tempdir");
        let [data, point] = ["data", "point"].map(|name| dir.path().join(name));
        make(&data).and_then(|()| make(&point)).expect("made");
        std::fs::write(data.join("file"), "kept").expect("written");
        mount(Some(&data), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("mount (needs root)");

        let refused = remove(&point);
        umount2(&point, MntFlags::MNT_DETACH).expect("unmounted");
        assert!(matches!(refused, Err(MountError::StillMounted(_))), "{refused:?}");

        for path in [&point, &point, &data, &data.join("file")] {
            remove(path).expect("no error");
        }
        assert!(!point.exists() && data.join("file").exists());
    }
}
