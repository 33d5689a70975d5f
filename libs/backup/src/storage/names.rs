//! Validates and joins file names within a backup storage.

use std::io;

use crate::format::id::Id;

/// The directories of a restic repository.
pub(super) const DIRECTORIES: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
/// The subdirectory of a backup destination that contains the per-namespace repositories.
pub(super) const NAMESPACES: &str = "namespaces";

/// Whether a name is that of a restic pack file, ending in `data/ab/ab…`. A namespace may be called `data` too.
pub(super) fn is_pack(name: &str) -> bool {
    let mut dirs = name.rsplit('/').skip(1);
    dirs.next().is_some_and(|dir| dir.len() == 2) && dirs.next() == Some("data")
}

/// Joins two paths, either of which may be empty.
pub(crate) fn join(dir: &str, name: &str) -> String {
    if dir.is_empty() || name.is_empty() { format!("{dir}{name}") } else { format!("{dir}/{name}") }
}

/// Rejects names that could escape the storage or refer to its temporary files.
pub(crate) fn check_relative(name: &str) -> io::Result<()> {
    let is_plain = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains(char::is_control);
    require(name.split('/').all(is_plain), name, "a relative path whose parts do not begin with a dot")
}

/// Like [`check_relative`], but the empty name stands for the whole storage.
pub(crate) fn check_relative_dir(dir: &str) -> io::Result<()> {
    if dir.is_empty() { Ok(()) } else { check_relative(dir) }
}

pub(crate) fn check_repository_dir(dir: &str) -> io::Result<()> {
    require(DIRECTORIES.contains(&dir), dir, "a directory of a restic repository")
}

pub(crate) fn check_repository_file(name: &str) -> io::Result<()> {
    let is_valid = match name.splitn(4, '/').collect::<Vec<_>>()[..] {
        ["config"] => true,
        ["data", start, id] => Id::parse(id).is_some() && id[..2] == *start,
        [dir, id] => dir != "data" && DIRECTORIES.contains(&dir) && Id::parse(id).is_some(),
        _ => false,
    };
    require(is_valid, name, "a file of a restic repository")
}

fn require(is_valid: bool, name: &str, expected: &str) -> io::Result<()> {
    if is_valid {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not {expected}")))
    }
}
