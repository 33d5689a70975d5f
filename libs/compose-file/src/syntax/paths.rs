//! Joins paths by their text alone, as Docker Compose does: `a/..` vanishes even if `a` is a link.

use std::path::{Component, Path, PathBuf};

/// `path` from the absolute `directory`, without `.` and `..`.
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

/// A path in a container, from the absolute `directory`.
pub(crate) fn in_container(directory: &str, path: &str) -> String {
    absolute(Path::new(directory), path).to_string_lossy().into_owned()
}

/// Whether a text is an address such as `https://...`, `docker-image://...` or `git@host:...`, and no path.
pub(crate) fn is_address(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}
