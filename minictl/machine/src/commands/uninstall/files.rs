//! For `minictl uninstall`: deletes minipod's directories, but not the file systems that are mounted in them, such as a
//! network share with backups.

use std::path::{Path, PathBuf};
use std::{fs, io};

use minictl_core::console::print_note;
use minictl_core::error::CliError;
use minipod_fs::ignore_absence;

use crate::local;

/// Removes a directory if it exists. If it is a mount point itself, it is only emptied.
pub(super) fn remove_dir(dir: &Path) -> Result<(), CliError> {
    remove_dir_except(dir, None)
}

/// As [`remove_dir`], but `kept` stays if it is in that directory.
pub(super) fn remove_dir_except(dir: &Path, kept: Option<&Path>) -> Result<(), CliError> {
    if dir.is_symlink() || !dir.exists() {
        return ignore_absence(fs::remove_file(dir)).map_err(CliError::file("remove", dir));
    }

    // The kernel lists mount points with symbolic links resolved.
    let resolved = dir.canonicalize().map_err(CliError::file("remove", dir))?;
    let mut mount_points = local::mounts_below(std::slice::from_ref(&resolved));
    mount_points.retain(|point| *point != resolved);

    for point in &mount_points {
        print_note!("{} stays, because a file system is mounted there", point.display());
    }

    let mut all_kept = mount_points.clone();
    all_kept.extend(kept.and_then(|path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))));

    match remove_except(&resolved, &all_kept) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy && mount_points.is_empty() => Ok(()),
        removed => removed.map_err(CliError::file("remove", dir)),
    }
}

/// Removes a tree, except for the `kept` paths and their ancestors.
fn remove_except(path: &Path, kept: &[PathBuf]) -> io::Result<()> {
    if kept.iter().any(|point| point == path) {
        return Ok(());
    }
    if !path.symlink_metadata()?.is_dir() {
        return fs::remove_file(path);
    }
    if !kept.iter().any(|point| point.starts_with(path)) {
        return fs::remove_dir_all(path);
    }

    for entry in fs::read_dir(path)? {
        remove_except(&entry?.path(), kept)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn mounts_link_targets_and_similar_directories_survive() {
        let root = tempfile::tempdir().expect("a directory");
        let data = root.path().join("minipod");
        let files = ["minipod/mnt/nas/file", "minipod/mnt/nas-2/file", "minipod/store/file", "minipod-saved/file"]
            .map(|name| root.path().join(name));
        for file in &files {
            fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
            fs::write(file, "data").expect("a file");
        }
        symlink(root.path().join("minipod-saved"), data.join("link")).expect("a link");

        remove_except(&data, &[data.join("mnt/nas")]).expect("removed");
        assert_eq!(files.each_ref().map(|file| file.exists()), [true, false, false, true]);

        remove_dir_except(&data, Some(&data.join("mnt"))).expect("removed");
        assert!(files[0].exists());

        remove_dir(&data).expect("removed, because nothing is mounted");
        remove_dir(&data).expect("gone already");
        assert!(!data.exists());
    }
}
