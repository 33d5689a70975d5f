//! Tracks the CSI drivers that are registered on the node, and their registration sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use minipod_proto::names;
use minipod_proto::v1::NodeDriver;
use tokio::sync::watch;

use super::driver::Driver;
use super::registration::Plugin;
use crate::MountError;

/// A pod and its driver often start together, as after a reboot. So a mount waits this long for the driver to register
/// before it fails.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A socket in the plugin registration directory. A restarted driver creates a new one at the same path. Older ones
/// sort first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Socket {
    made: Option<SystemTime>,
    inode: u64,
    pub path: PathBuf,
}

/// The sockets in a directory.
pub(crate) fn sockets(dir: &Path) -> BTreeSet<Socket> {
    let socket = |entry: std::fs::DirEntry| {
        let found = entry.metadata().ok().filter(|found| found.file_type().is_socket())?;
        Some(Socket { made: found.modified().ok(), inode: found.ino(), path: entry.path() })
    };
    std::fs::read_dir(dir).into_iter().flatten().flatten().filter_map(socket).collect()
}

/// Why the node agent cannot use a plugin; `None` if it can.
pub(crate) fn refusal(plugin: &Plugin) -> Option<String> {
    let is_known = |version: &String| version.trim_start_matches('v').split('.').next() == Some("1");
    if plugin.kind != "CSIPlugin" {
        Some(format!("type: found {:?}: want CSIPlugin, the only type that minipod registers here", plugin.kind))
    } else if names::dns_subdomain(&plugin.name.to_ascii_lowercase()).is_err() {
        Some(format!("name: found {:?}: want a name such as disks.example.com", plugin.name))
    } else if !plugin.versions.iter().any(is_known) {
        Some(format!("supported_versions: found {:?}: want version 1 of CSI", plugin.versions))
    } else {
        None
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Registered {
    pub driver: Driver,
    pub info: NodeDriver,
}

/// During an upgrade, a driver may have two sockets. The newer one wins.
#[derive(Debug, Default)]
pub(crate) struct Registry(watch::Sender<BTreeMap<Socket, Registered>>);

impl Registry {
    pub(crate) fn insert(&self, socket: Socket, registered: Registered) {
        self.0.send_modify(|all| drop(all.insert(socket, registered)));
    }

    /// Returns whether a driver was removed.
    pub(crate) fn retain(&self, keeps: impl Fn(&Socket) -> bool) -> bool {
        self.0.send_if_modified(|all| {
            let before = all.len();
            all.retain(|socket, _| keeps(socket));
            all.len() < before
        })
    }

    /// One entry per driver, sorted by name.
    pub(crate) fn infos(&self) -> Vec<NodeDriver> {
        let all = self.0.borrow();
        let by_name: BTreeMap<&str, &NodeDriver> = all.values().map(|it| (it.info.name.as_str(), &it.info)).collect();
        by_name.into_values().cloned().collect()
    }

    pub(crate) async fn driver(&self, name: &str) -> Result<Driver, MountError> {
        let find = |all: &BTreeMap<Socket, Registered>| {
            all.values().map(|it| &it.driver).rfind(|driver| driver.name == name).cloned()
        };
        let mut changes = self.0.subscribe();
        let found = async { find(&*changes.wait_for(|all| find(all).is_some()).await.ok()?) };
        let found = tokio::time::timeout(DRIVER_TIMEOUT, found).await.ok().flatten();
        found.ok_or_else(|| MountError::NoDriver(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_driver_of_version_one_registers() {
        for (kind, name, version, field) in [
            ("CSIPlugin", "Disks.example.com", "1.0.0", None),
            ("CSIPlugin", "a", "v1.9.0", None),
            ("CSIPlugin", "a", "10.0.0", Some("supported_versions")),
            ("CSIPlugin", "../a", "1.0.0", Some("name")),
            ("DRAPlugin", "a", "1.0.0", Some("type")),
        ] {
            let versions = vec![version.to_owned()];
            let message = refusal(&Plugin { kind: kind.into(), name: name.into(), versions, endpoint: String::new() });
            assert_eq!(
                message.as_deref().and_then(|message| message.split(':').next()),
                field,
                "{kind} {name} {version}"
            );
        }
    }

    #[tokio::test]
    async fn unregistering_an_old_driver_version_keeps_the_new_one_registered() {
        let registry = Registry::default();
        for (inode, path) in [(2, "/new"), (1, "/old")] {
            let driver = Driver { name: "d".into(), socket: path.into() };
            let info = NodeDriver { name: "d".into(), node_id: path.into(), ..NodeDriver::default() };
            registry.insert(Socket { made: None, inode, path: path.into() }, Registered { driver, info });
        }

        for removes in [true, false] {
            assert_eq!(registry.driver("d").await.expect("registered").socket, Path::new("/new"));
            assert_eq!(registry.infos().into_iter().map(|info| info.node_id).collect::<Vec<_>>(), ["/new"]);
            assert_eq!(registry.retain(|socket| socket.inode == 2), removes);
        }
    }
}
