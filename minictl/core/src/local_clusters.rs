//! Finds the local clusters that `minictl up` and `minictl demo` have started on this machine, so that hints and URLs
//! can refer to them. Root's clusters have fixed paths, and every other user has a private directory. The crate
//! `minictl-machine` writes these files.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The file in a cluster's run directory that lists its API server addresses. It exists only if the cluster is
/// detached.
pub const KEPT_FILE: &str = "kept";
/// The file in a cluster's run directory with its [`SitePortsRecord`].
pub const SITE_PORTS_FILE: &str = "site-ports.json";
/// Root's directory for locks, PIDs and sockets. Its path is short because a socket's path has at most 108 bytes
/// (unix(7)).
const RUN: &str = "/run/mp";
/// Root's directory for logs, the datastore, and the nodes' images and volumes.
const DATA: &str = "/var/lib/minipod-local";

/// A directory with one subdirectory for each of this user's clusters, named after the cluster's number.
#[derive(Debug, Clone, Copy)]
pub enum BaseDir {
    /// For locks, PIDs and sockets.
    Run,
    /// For logs, the datastore, and the nodes' images and volumes.
    Data,
}

impl BaseDir {
    /// The directory itself.
    pub fn path(self) -> PathBuf {
        match (self, private_dir()) {
            (BaseDir::Run, None) => RUN.into(),
            (BaseDir::Data, None) => DATA.into(),
            (BaseDir::Run, Some(dir)) => dir.join("run"),
            (BaseDir::Data, Some(dir)) => dir.join("data"),
        }
    }

    /// The subdirectory of one cluster.
    pub fn of(self, number: u8) -> PathBuf {
        self.path().join(number.to_string())
    }

    /// The numbers that have a subdirectory here, in ascending order.
    pub fn numbers(self) -> Vec<u8> {
        if private_dir().is_some_and(|dir| !is_private(&dir)) { Vec::new() } else { numbers_in(&self.path()) }
    }
}

/// Whether minictl runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Whether root has clusters on this machine, which this user cannot stop.
#[must_use]
pub fn has_clusters_of_root() -> bool {
    !is_root() && !numbers_in(Path::new(RUN)).is_empty()
}

/// A non-root user's private directory. It is not under the home directory, because CI users often have none.
pub fn private_dir() -> Option<PathBuf> {
    (!is_root()).then(|| dir_of_user(&std::env::temp_dir(), rustix::process::geteuid().as_raw()))
}

/// An empty or relative `TMPDIR` is ignored, because `KUBECONFIG` and `down` must work from any directory.
fn dir_of_user(temporary: &Path, user: u32) -> PathBuf {
    let top = if temporary.is_absolute() { temporary } else { Path::new("/tmp") };
    top.join(format!("minipod-{user}"))
}

/// Whether `dir` is a directory that only this user can access.
pub fn is_private(dir: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(dir).is_ok_and(|found| found.is_dir() && found.uid() == user && found.mode() & 0o777 == 0o700)
}

fn numbers_in(dir: &Path) -> Vec<u8> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut numbers: Vec<u8> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

/// The loopback ports that forward to the gateways of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePorts {
    /// Forwards to port 80.
    pub http: u16,
    /// Forwards to port 443.
    pub https: u16,
}

/// The content of [`SITE_PORTS_FILE`].
#[derive(Serialize, Deserialize)]
pub struct SitePortsRecord {
    /// The ports of the cluster.
    pub ports: SitePorts,
    /// The URLs of the API servers, by which a command recognises the cluster.
    pub servers: Vec<String>,
}

impl SitePorts {
    /// The ports of the cluster on this machine that has one of these API servers. `servers` is a comma-separated list
    /// of URLs.
    #[must_use]
    pub fn of_cluster(servers: &str) -> Option<SitePorts> {
        let read = |number: u8| fs::read(BaseDir::Run.of(number).join(SITE_PORTS_FILE)).ok();
        let mut records = BaseDir::Run
            .numbers()
            .into_iter()
            .filter_map(|number| serde_json::from_slice::<SitePortsRecord>(&read(number)?).ok());
        let is_meant = |own: &String| servers.split(',').any(|server| server.trim().trim_end_matches('/') == own);
        records.find(|record| record.servers.iter().any(is_meant)).map(|record| record.ports)
    }
}

/// The API server addresses of each detached cluster, as `MINIPOD_SERVER` takes them.
pub(crate) fn detached_servers() -> impl Iterator<Item = String> {
    let numbers = BaseDir::Run.numbers().into_iter();
    numbers
        .filter_map(|number| fs::read_to_string(BaseDir::Run.of(number).join(KEPT_FILE)).ok())
        .filter(|servers| !servers.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_directory_does_not_depend_on_the_working_directory() {
        for (temporary, want) in [("/job/t", "/job/t/minipod-7"), ("", "/tmp/minipod-7"), ("t", "/tmp/minipod-7")] {
            assert_eq!(dir_of_user(Path::new(temporary), 7), Path::new(want), "{temporary:?}");
        }
    }
}
