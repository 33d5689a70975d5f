//! Interprets a node's report that it is alive, but cannot write to a disk. See `docs/design/lost-nodes.md`.

use std::{fmt, path::Path};

use crate::{
    claims::Directory,
    node_loss::UNREACHABLE,
    scheduling::NO_EXECUTE,
    v1::{
        Node, PersistentVolumeClaim, Taint, UnwritableDisk,
        unwritable_disk::{Content, Failure},
    },
};

/// The reason in the Ready condition of a node that cannot write.
pub const REASON: &str = "DiskUnwritable";

/// All file systems on which the node's writes fail.
pub fn disks(node: &Node) -> &[UnwritableDisk] {
    node.status().warnings.as_ref().map_or(&[], |warnings| &warnings.unwritable_disks)
}

/// The failure that makes the whole node unusable: it is not ready, and its leases are not renewed.
pub fn of_node(node: &Node) -> Option<&UnwritableDisk> {
    disks(node).iter().find(|disk| disk.affects_node())
}

/// The failure that prevents writes to the directory of a PVC on this node. A failed data directory alone does not,
/// because the volumes may be on another disk.
pub fn of_claim<'a>(node: &'a Node, claim: &PersistentVolumeClaim) -> Option<&'a UnwritableDisk> {
    disks(node).iter().find(|disk| match (disk.content(), claim.directory()) {
        (Content::Volumes, _) => true,
        (Content::OneVolume, Directory::At(path)) => Path::new(&disk.path) == Path::new(&path),
        _ => false,
    })
}

/// The failure that keeps the pods of a PVC on this node from working: that of its directory, or of the whole node.
pub fn affecting<'a>(node: &'a Node, claim: &PersistentVolumeClaim) -> Option<&'a UnwritableDisk> {
    of_claim(node, claim).or_else(|| of_node(node))
}

/// Pods tolerate a node that cannot write for as long as an unreachable one. This is the taint to ask them about; the
/// node does not have it.
pub fn as_unreachable(node: &Node) -> Option<Taint> {
    let time_added = Some(of_node(node)?.since?);
    Some(Taint { key: UNREACHABLE.to_owned(), value: String::new(), effect: NO_EXECUTE.to_owned(), time_added })
}

impl UnwritableDisk {
    /// What the administrator of `node` should do.
    #[must_use]
    pub fn remedy(&self, node: &str) -> String {
        if self.affects_node() {
            format!(
                "if it still has data, move that away while it can be read: minictl drain {node}. Then read dmesg \
                 there, and repair or replace the disk"
            )
        } else {
            format!(
                "delete the pods that use the volume, so that node {node} can mount it again; dmesg there has the cause"
            )
        }
    }

    /// Whether all pods of the node depend on this file system.
    #[must_use]
    pub fn affects_node(&self) -> bool {
        self.content() != Content::OneVolume
    }

    /// Whether no write since the start of the failure can have reached the disk.
    #[must_use]
    pub fn blocks_all_writes(&self) -> bool {
        self.failure() != Failure::IoError
    }
}

impl fmt::Display for UnwritableDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "cannot write to {}: {}", self.path, self.error)
    }
}
