//! Persists the node's view of the cluster network, so that a node that boots without an API server is still encrypted
//! and connected. A node without encryption has no such file. The view includes the *stage* that the cluster has
//! reached in enabling encryption: `Off`, `Prepared`, `Sending` or `On`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use minipod_fs::replace::Fsync;
use minipod_fs::{FileError, file_error};
use minipod_scrub::protected::ProtectedFile;
use serde::{Deserialize, Serialize};

use super::{Peer, Stage};
use crate::{Cidr, OtherNode};

/// The name of the file in the agent's data directory.
pub const VIEW_FILE: &str = "encryption.json";

/// The node's copy of the cluster's encryption stage and of the other nodes, plus its own state that must survive a
/// reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterView {
    pub(crate) stage: Stage,
    /// Whether the node has been in encryption stage `Sending` since its WireGuard device was created. Connections from
    /// that time may still need the device.
    pub(crate) has_sent: bool,
    /// The address that other nodes use for this node.
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_behind_nat: bool,
    /// Whether another machine uses this node's key, because one is a copy of the other. This machine then has no
    /// device, which would take the other's packets.
    #[serde(default)]
    pub(crate) is_duplicate: bool,
    /// The range of the cluster IPs.
    pub(crate) service_cidr: Option<Cidr>,
    /// The machines outside the cluster that may use cluster IPs.
    #[serde(default)]
    pub(crate) cluster_ip_sources: Vec<Cidr>,
    /// Always false. It is written for 0.1.3, which opens the cluster IPs to everybody if the key is missing.
    #[serde(skip_deserializing)]
    pub(crate) awaits_sources: bool,
    /// `None` until an API server has sent the other nodes. The existing unencrypted routes stay until then.
    pub(crate) nodes: Option<Vec<OtherNode>>,
    pub(crate) peers: Vec<Peer>,
    /// The owner of each virtual IP, or an empty string.
    #[serde(default, rename = "moving")]
    pub(crate) vip_owners: BTreeMap<Ipv4Addr, String>,
    /// The nodes whose unencrypted traffic needs the VXLAN tunnel. This is remembered for when encryption is turned
    /// off, because an encrypted node cannot probe it.
    pub(crate) tunnelled: BTreeSet<Ipv4Addr>,
}

/// The stage that the agent with this data directory has last saved.
#[must_use]
pub fn saved_stage(data_dir: &Path) -> Stage {
    ViewFile::read(data_dir).content().map_or(Stage::Off, |view| view.stage)
}

impl ClusterView {
    /// The view of a node that has lost its file. It must not guess that it may send plaintext.
    pub(super) fn lost() -> Self {
        Self { stage: Stage::On, ..Self::default() }
    }

    pub(crate) fn nodes(&self) -> &[OtherNode] {
        self.nodes.as_deref().unwrap_or_default()
    }

    /// An API server sends no peers in encryption stage `Off`. The previous peers are then kept, as they are without a
    /// stage.
    pub(crate) fn set_nodes(&mut self, stage: Option<Stage>, nodes: &[OtherNode], peers: &[Peer]) {
        if stage.is_some_and(|stage| stage != Stage::Off) {
            self.peers = peers.to_vec();
        } else if !self.peers.is_empty() {
            let known: BTreeSet<_> = nodes.iter().map(|node| (node.pod_cidr, node.address)).collect();
            self.peers.retain(|peer| known.contains(&(peer.pod_cidr, peer.address)));
        }
        self.stage = stage.unwrap_or(self.stage);
        self.nodes = Some(nodes.to_vec());
    }
}

/// The file with the [`ClusterView`].
#[derive(Debug)]
pub(super) struct ViewFile {
    path: PathBuf,
    /// `None`: there is no file.
    content: Option<ClusterView>,
}

impl ViewFile {
    /// A file that cannot be repaired counts as [`ClusterView::lost`].
    pub(super) fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(VIEW_FILE);
        let content =
            match protected(&path, Fsync::Nothing).read().and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
                Ok(view) => Some(view),
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Err(error) => {
                    tracing::error!(file = %path.display(), %error, "pods may be cut off until an API server responds");
                    Some(ClusterView::lost())
                }
            };
        Self { path, content }
    }

    pub(super) fn content(&self) -> Option<&ClusterView> {
        self.content.as_ref()
    }

    /// Writes the file, if its content changes or somebody has deleted it. `None` removes the file.
    ///
    /// Only a change of `stage` or `is_duplicate` is synced to disk, because syncing delays the agent's heartbeats, and
    /// the file changes whenever a node joins. A file that a power failure leaves empty counts as corrupt.
    pub(super) fn write(&mut self, view: Option<&ClusterView>) -> Result<(), FileError> {
        if view == self.content() && (view.is_none() || self.path.exists()) {
            return Ok(());
        }

        let written = match view {
            Some(view) => serde_json::to_vec(view).map_err(io::Error::from).and_then(|bytes| {
                let is_minor =
                    self.content().is_some_and(|old| old.stage == view.stage && old.is_duplicate == view.is_duplicate);
                let fsync = if is_minor { Fsync::Nothing } else { Fsync::ContentAndName };
                protected(&self.path, fsync).write(&bytes)
            }),
            None => protected(&self.path, Fsync::ContentAndName).remove(),
        };
        written.map_err(file_error("write", &self.path))?;
        self.content = view.cloned();
        Ok(())
    }
}

fn protected(path: &Path, fsync: Fsync) -> ProtectedFile {
    let is_valid = |bytes: &[u8]| serde_json::from_slice::<ClusterView>(bytes).is_ok();
    let remedy = "restart the node agent while an API server is reachable: `systemctl restart minipod-nodeagent`";
    ProtectedFile::new(path).with_fsync(fsync).validated_by(is_valid).editable().with_remedy(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::plan::tests::{node_of, peer};

    #[test]
    fn an_update_without_a_stage_changes_neither_the_stage_nor_the_remaining_peers() {
        let peers = [peer(1), peer(2)];
        let nodes = peers.each_ref().map(node_of);
        let mut view = ClusterView::default();
        view.set_nodes(Some(Stage::On), &nodes, &peers);
        view.set_nodes(None, &nodes[..1], &[]);
        assert_eq!((view.stage, &view.peers[..]), (Stage::On, &peers[..1]));
        view.set_nodes(Some(Stage::On), &nodes, &[]);
        assert_eq!(view.peers, []);
    }

    #[test]
    fn a_corrupt_file_never_disables_encryption() {
        let dir = tempfile::tempdir().expect("a directory");
        let stored = || ViewFile::read(dir.path()).content;
        let mut file = ViewFile::read(dir.path());
        let view = ClusterView { stage: Stage::Prepared, peers: vec![peer(1)], ..ClusterView::default() };
        file.write(Some(&view)).expect("written");
        std::fs::remove_file(&file.path).expect("removed");
        file.write(Some(&view)).expect("written again");
        std::fs::write(&file.path, "").expect("emptied");
        assert_eq!(stored(), Some(view));

        std::fs::remove_file(file.path.with_added_extension("copy")).expect("removed");
        for damaged in ["", "{}", "{\"stage\":"] {
            std::fs::write(&file.path, damaged).expect("written");
            assert_eq!(stored().map(|view| view.stage), Some(Stage::On), "{damaged:?}");
        }

        file.write(None).expect("removed");
        assert_eq!(stored(), None);
    }
}
