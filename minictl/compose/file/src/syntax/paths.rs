//! Joins paths lexically, as Docker Compose does: `a/..` is removed even if `a` is a symlink.

use std::path::{Component, Path, PathBuf};

/// Resolves `path` against the absolute `directory`, removing `.` and `..`.
pub(crate) fn absolute(directory: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            Component::ParentDir => drop(clean.pop()),
            Component::CurDir => {}
            part => clean.push(part),
        }
    }
    clean
}

/// Resolves a container path against the absolute `directory`.
pub(crate) fn in_container(directory: &str, path: &str) -> String {
    absolute(Path::new(directory), path).to_string_lossy().into_owned()
}

/// Whether a string is a URL such as `https://...`, `docker-image://...` or `git@host:...`, rather than a path.
pub(crate) fn is_address(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}
