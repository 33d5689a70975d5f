//! The base directories of local clusters. Root uses fixed paths, and every other user gets a private directory.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use super::error::LocalError;

/// Root's directory for locks, PIDs and sockets. Its path is short because a socket's path has at most 108 bytes
/// (unix(7)).
const RUN: &str = "/run/mp";
/// Root's directory for logs, the datastore, and the nodes' images and volumes.
const DATA: &str = "/var/lib/minipod-local";

/// A directory with one subdirectory for each of this user's clusters, named after the cluster's number.
#[derive(Debug, Clone, Copy)]
pub(super) enum BaseDir {
    /// For locks, PIDs and sockets.
    Run,
    /// For logs, the datastore, and the nodes' images and volumes.
    Data,
}

impl BaseDir {
    pub(super) fn path(self) -> PathBuf {
        match (self, private_dir()) {
            (BaseDir::Run, None) => RUN.into(),
            (BaseDir::Data, None) => DATA.into(),
            (BaseDir::Run, Some(dir)) => dir.join("run"),
            (BaseDir::Data, Some(dir)) => dir.join("data"),
        }
    }

    /// The subdirectory of one cluster.
    pub(super) fn of(self, number: u8) -> PathBuf {
        self.path().join(number.to_string())
    }

    /// The numbers that have a subdirectory here, in ascending order.
    pub(super) fn numbers(self) -> Vec<u8> {
        if private_dir().is_some_and(|dir| !is_private(&dir)) { Vec::new() } else { numbers_in(&self.path()) }
    }
}

pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Whether root has clusters on this machine, which this user cannot stop.
#[must_use]
pub fn has_clusters_of_root() -> bool {
    !is_root() && !numbers_in(Path::new(RUN)).is_empty()
}

/// Creates a non-root user's private directory.
///
/// # Errors
/// When it cannot be created, or somebody else could write into it. That person could make `down` kill any process of
/// this user, and read the cluster's keys.
pub(super) fn prepare() -> Result<(), LocalError> {
    private_dir().map_or(Ok(()), |dir| make_private(&dir))
}

/// A non-root user's private directory. It is not under the home directory, because CI users often have none.
fn private_dir() -> Option<PathBuf> {
    (!is_root()).then(|| dir_of_user(&std::env::temp_dir(), rustix::process::geteuid().as_raw()))
}

/// An empty or relative `TMPDIR` is ignored, because `KUBECONFIG` and `down` must work from any directory.
fn dir_of_user(temporary: &Path, user: u32) -> PathBuf {
    let top = if temporary.is_absolute() { temporary } else { Path::new("/tmp") };
    top.join(format!("minipod-{user}"))
}

fn make_private(dir: &Path) -> Result<(), LocalError> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(LocalError::file("make", dir)(error)),
        _ if is_private(dir) => Ok(()),
        _ => Err(LocalError::NotPrivate(dir.to_owned())),
    }
}

fn is_private(dir: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(dir).is_ok_and(|found| found.is_dir() && found.uid() == user && found.mode() & 0o777 == 0o700)
}

fn numbers_in(dir: &Path) -> Vec<u8> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut numbers: Vec<u8> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn a_users_directory_does_not_depend_on_the_working_directory() {
        for (temporary, want) in [("/job/t", "/job/t/minipod-7"), ("", "/tmp/minipod-7"), ("t", "/tmp/minipod-7")] {
            assert_eq!(dir_of_user(Path::new(temporary), 7), Path::new(want), "{temporary:?}");
        }
    }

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
