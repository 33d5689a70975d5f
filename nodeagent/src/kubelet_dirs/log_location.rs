//! Makes `/var/log/pods` and `DATA-DIR/logs` the same directory.
//!
//! Log collectors mount only `/var/log`, so the files are there and `DATA-DIR/logs` is a link. The agent and the pod
//! supervisors (shims) use the link, so a supervisor that started before the move still finds its files.
//!
//! If `/var/log` is on another file system, the files stay in the data directory, which is mounted on `/var/log/pods`.
//! So the logs are always on the disk that the agent watches, and open files need no copy.

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::{fs, io};

use minipod_fs::{FileError, file_error};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::mount::{MsFlags, mount};

use super::{entries, is_mount_point};
use crate::paths::Paths;

/// Whether two paths resolve to the same file.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|meta| (meta.dev(), meta.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// Makes the node's logs appear at `location`. If the agent dies in the meantime, the next call completes the work.
pub(super) fn establish(paths: &Paths, location: &Path) -> Result<(), FileError> {
    let logs = paths.logs();
    if is_same(&logs, location) && !location.is_symlink() {
        return Ok(());
    }
    if is_own_link(&logs) {
        move_logs_back(paths).map_err(file_error("move the logs to", &logs))?;
    }
    fs::create_dir_all(&logs).map_err(file_error("create", &logs))?;
    move_or_mount(&logs, location).map_err(file_error("put the logs at", location))
}

/// Whether the agent created this link. An administrator may have linked the logs to another disk.
fn is_own_link(logs: &Path) -> bool {
    logs.read_link().is_ok_and(|target| target.ends_with("var/log/pods"))
}

/// Replaces the link by a directory with the logs of this node's pods. Other logs stay, because a kubelet may own them.
fn move_logs_back(paths: &Paths) -> io::Result<()> {
    let logs = paths.logs();
    let temp_path = logs.with_extension("new");
    if temp_path.is_symlink() {
        fs::remove_file(&temp_path)?;
    }

    fs::create_dir_all(&temp_path)?;
    let is_of_node = |uid: &str| paths.pods_run().join(uid).exists() || paths.pods_data().join(uid).exists();
    for name in entries(&logs).filter(|name| name.rsplit('_').next().is_some_and(is_of_node)) {
        if let Err(error) = fs::rename(logs.join(&name), temp_path.join(&name)) {
            tracing::warn!(name, %error, "the earlier logs of a pod stay in their old place");
        }
    }

    exchange(&temp_path, &logs)?;
    fs::remove_file(temp_path)
}

fn move_or_mount(logs: &Path, location: &Path) -> io::Result<()> {
    // A link to the logs is of no use in a pod. A dangling link is from an interrupted move.
    if location.is_symlink() && (is_same(logs, location) || !location.exists()) {
        fs::remove_file(location)?;
    }
    if is_same(logs, location) {
        return Ok(());
    }

    fs::create_dir_all(location)?;
    if entries(location).next().is_some() {
        return Err(io::Error::other("it has the logs of another program; remove them, or use --kubelet-dirs=own"));
    }

    if !logs.is_symlink() && !location.is_symlink() && !is_mount_point(location) {
        fs::remove_dir(location)?;
        // A relative link lets the data directory move.
        let relative = logs.parent().and_then(|data_dir| location.strip_prefix(data_dir).ok());
        symlink(relative.unwrap_or(location), location)?;

        // Swap atomically, because a supervisor may rotate a log at any time.
        if exchange(logs, location).is_ok() {
            return Ok(());
        }

        fs::remove_file(location)?;
        fs::create_dir(location)?;
    }

    Ok(mount(Some(logs), location, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

fn exchange(one: &Path, other: &Path) -> nix::Result<()> {
    renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE)
}
