//! Prepares the staged places in which the host paths of a moving app arrive.

use std::fs::Permissions;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use minipod_backup::path_of_handle;
use minipod_fs::{FileError, file_error};
use minipod_proto::volume_work::{Ownership, PathKind};

use super::files;

/// Creates the directories above a staged path. Those that the node lacks get their owners and modes from these.
pub(crate) fn make_parents(staged: &Path, parents: &[Ownership]) -> Result<(), FileError> {
    for (directory, wanted) in staged.ancestors().skip(1).zip(parents) {
        files::make_directory(directory, 0o700)?;

        let handle = files::open_existing(directory)?;
        chown(path_of_handle(&handle), Some(wanted.uid), Some(wanted.gid))
            .and_then(|()| std::fs::set_permissions(path_of_handle(&handle), Permissions::from_mode(wanted.mode)))
            .map_err(file_error("set the owner and the mode of", directory))?;
    }

    Ok(())
}

/// Opens the directory that receives a path, with whatever an earlier attempt has left in it.
pub(crate) fn open_receiver(staged: &Path, kind: PathKind) -> Result<OwnedFd, FileError> {
    let directory = if kind == PathKind::File { wrapper_of(staged) } else { staged.to_owned() };

    files::make_directory(&directory, 0o700)?;
    files::open_existing(&directory)
}

/// Puts a completely received file at its staged path.
pub(crate) fn unwrap_file(staged: &Path) -> Result<(), FileError> {
    let wrapper = wrapper_of(staged);

    // An earlier attempt may have come this far.
    minipod_fs::ignore_absence(std::fs::remove_file(staged)).map_err(file_error("remove", staged))?;
    files::rename(&wrapper.join(staged.file_name().unwrap_or_default()), staged)?;
    files::remove_empty(&wrapper)?;
    files::sync_file_system(staged.parent().unwrap_or(staged))
}

/// A receiver deletes everything else in its directory, so a single file arrives in a directory of its own.
fn wrapper_of(staged: &Path) -> PathBuf {
    staged.with_added_extension("minipod-move")
}
