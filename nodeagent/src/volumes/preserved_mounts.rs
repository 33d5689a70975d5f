//! Preserves nested mount points in a volume with generated files, such as a ConfigMap volume, across updates.
//!
//! Each update removes the directory with the previous files, and the kernel detaches any mount on a removed file. So a
//! mount point and its parent directories are *preserved*: they are real entries of the volume instead of symlinks into
//! that directory, and no update removes them. They are marked with the sticky bit, which no manifest can set.
//!
//! If the volume has files at or below a preserved entry, the entry mirrors them. These files are updated one by one,
//! not atomically.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{DirBuilder, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;

const STICKY: u32 = 0o1000;
/// Temporary name of a mirrored file. No path of a volume's file begins with two dots.
const TEMP_NAME: &str = "..mirror";

/// Whether the entry at this path is preserved.
pub fn is_preserved(destination: &Path) -> bool {
    destination.symlink_metadata().is_ok_and(|meta| meta.mode() & STICKY != 0)
}

/// Preserves `path` in the volume `dir`, as a directory or as a file. `data` has the volume's current files. If one of
/// them has the same path but the other type, the function stops there, and the pod supervisor (shim) reports the
/// conflict.
///
/// # Errors
/// When a file operation fails.
pub fn preserve(dir: &Path, data: &Path, path: &Path, ends_in_dir: bool) -> io::Result<()> {
    let mut destination = dir.to_owned();
    let mut source = data.to_owned();
    let mut names = path.iter().peekable();
    while let Some(name) = names.next() {
        destination.push(name);
        source.push(name);
        let is_dir = ends_in_dir || names.peek().is_some();
        if destination.metadata().is_ok_and(|meta| meta.is_dir() != is_dir) {
            return Ok(());
        }
        if is_preserved(&destination) {
            continue;
        }

        if !destination.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
            remove(&destination)?;
            if is_dir {
                DirBuilder::new().mode(STICKY | 0o755).create(&destination)?;
            } else {
                OpenOptions::new().write(true).create_new(true).mode(STICKY | 0o600).open(&destination)?;
            }
        }

        if is_dir {
            std::fs::set_permissions(&destination, Permissions::from_mode(STICKY | 0o755))?;
        }
        mirror(dir, &source, &destination)?;
    }

    Ok(())
}

/// Makes `destination`, in the volume `dir`, mirror the file or directory `source`, which may be missing. Preserved
/// entries stay, and keep their type.
///
/// # Errors
/// When a file operation fails.
pub fn mirror(dir: &Path, source: &Path, destination: &Path) -> io::Result<()> {
    let wanted = source.symlink_metadata().ok();
    let present = destination.symlink_metadata().ok();
    if is_preserved(destination) {
        return match present {
            Some(present) if present.is_dir() => mirror_entries(dir, source, destination),
            _ => overwrite(destination, source, wanted.filter(Metadata::is_file)),
        };
    }

    let Some(wanted) = wanted else { return remove(destination) };
    if present.as_ref().is_some_and(|present| present.is_dir() != wanted.is_dir()) {
        remove(destination)?;
    }

    if wanted.is_dir() {
        std::fs::create_dir_all(destination)?;
        copy_owner_and_mode(&wanted, destination, 0)?;
        return mirror_entries(dir, source, destination);
    }

    if present.is_some_and(|present| present.ino() == wanted.ino()) {
        return Ok(());
    }

    // A symbolic link would point outside a directory that a container mounts with `subPath`.
    let temp_path = dir.join(TEMP_NAME);
    remove(&temp_path)?;
    std::fs::hard_link(source, &temp_path)?;
    std::fs::rename(&temp_path, destination)
}

fn mirror_entries(dir: &Path, source: &Path, destination: &Path) -> io::Result<()> {
    let mut names: BTreeSet<OsString> = BTreeSet::new();
    for side in [source, destination].into_iter().filter(|side| side.is_dir()) {
        for entry in std::fs::read_dir(side)? {
            names.insert(entry?.file_name());
        }
    }
    names.iter().try_for_each(|name| mirror(dir, &source.join(name), &destination.join(name)))
}

/// Writes the file `source` into a preserved file, or empties the preserved file if `wanted` is `None`.
fn overwrite(destination: &Path, source: &Path, wanted: Option<Metadata>) -> io::Result<()> {
    let mut bytes = Vec::new();
    if let Some(wanted) = &wanted {
        copy_owner_and_mode(wanted, destination, STICKY)?;
        bytes = std::fs::read(source)?;
    }
    if std::fs::read(destination)? == bytes { Ok(()) } else { std::fs::write(destination, bytes) }
}

fn copy_owner_and_mode(from: &Metadata, destination: &Path, more_bits: u32) -> io::Result<()> {
    chown(destination, Some(from.uid()), Some(from.gid()))?;
    std::fs::set_permissions(destination, Permissions::from_mode(from.mode() & 0o2777 | more_bits))
}

fn remove(destination: &Path) -> io::Result<()> {
    match destination.symlink_metadata() {
        Ok(meta) if meta.is_dir() => std::fs::remove_dir_all(destination),
        Ok(_) => std::fs::remove_file(destination),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
