//! Creates the private directory that holds the local clusters of a user other than root.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

pub(super) use minictl_core::local_clusters::{BaseDir, is_root};
use minictl_core::local_clusters::{is_private, private_dir};

use super::error::LocalError;

/// Creates a non-root user's private directory.
///
/// # Errors
/// When it cannot be created, or somebody else could write into it. That person could make `down` kill any process of
/// this user, and read the cluster's keys.
pub(super) fn prepare() -> Result<(), LocalError> {
    private_dir().map_or(Ok(()), |dir| make_private(&dir))
}

fn make_private(dir: &Path) -> Result<(), LocalError> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(LocalError::file("make", dir)(error)),
        _ if is_private(dir) => Ok(()),
        _ => Err(LocalError::NotPrivate(dir.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn a_directory_that_others_control_is_refused() {
        let top = tempfile::tempdir().expect("a directory");
        let [own, link, open, foreign] = ["own", "link", "open", "foreign"].map(|name| top.path().join(name));
        for dir in [&own, &own, &open, &foreign] {
            make_private(dir).expect("made, or there already");
        }

        symlink(&own, &link).expect("a link");
        fs::set_permissions(&open, fs::Permissions::from_mode(0o770)).expect("a mode");
        chown(&foreign, Some(4242), None).expect("this test needs root");
        for dir in [link, open, foreign] {
            assert!(matches!(make_private(&dir), Err(LocalError::NotPrivate(named)) if named == dir), "{dir:?}");
        }
    }
}
