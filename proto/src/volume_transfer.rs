//! The protocol between the API server and a node agent for `minictl volume import` and `export`.
//!
//! A *transfer* copies a directory tree between a PVC and the client's or a node's disk. Each
//! end on a node is one [`TransferWork`] with its own tunnel. As in [`crate::volume_work`], the agent's
//! [`TransferReport`]s and the API server's `Order::Seal` are JSON in `volumeWork` frames, and the tree travels in
//! `data` frames. An *origin* is a text that identifies the source, so that a node recognizes a repeated transfer.
#![allow(missing_docs, reason = "the variants describe their fields")]

use serde::{Deserialize, Serialize};

use crate::volume_work::CopyName;

/// One end of a transfer. With `is_privileged`, the tree may contain devices, setuid files and all extended attributes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferWork {
    /// Reports [`TransferReport::Examined`].
    Examine { claim: CopyName, origin: String },
    /// Sends a directory of the PVC, with the `owner` (user and group) if one is given. Without `is_live`, no pod may
    /// use the PVC.
    SendClaim { claim: CopyName, sub_path: String, is_live: bool, owner: Option<(u32, u32)> },
    /// Sends a directory of the node. The copy stays incomplete with `is_live`, or if the directory changes meanwhile.
    SendHostPath { path: String, is_live: bool },
    /// Receives into the PVC's partial copy. If that is complete afterwards, waits for `Order::Seal`.
    Stage { claim: CopyName, origin: String, is_privileged: bool },
    /// Creates an empty partial copy, reports [`TransferReport::Received`], and waits for `Order::Seal`.
    StageEmpty { claim: CopyName },
    /// Receives into the PVC's own directory, which must hold nothing but an import from `origin`.
    Update { claim: CopyName, origin: String, is_privileged: bool, was_locked: bool },
    /// Adds a directory or a file to the PVC, and overwrites nothing.
    AddEntry { claim: CopyName, entry: NewEntry, is_privileged: bool },
    /// Receives into a directory of the node. With `replaces`, other data at `path` is renamed.
    ReceiveHostPath { path: String, origin: String, replaces: bool },
}

/// A directory or a file to add to a PVC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewEntry {
    /// The path in the PVC; empty for its root.
    pub path: String,
    /// If not empty, the entry is the file with this name in the received tree, rather than the whole tree.
    pub file_name: String,
    /// Whether an existing directory gets the names that it lacks. Otherwise it stays as it is.
    pub merges: bool,
}

/// What a PVC's directory contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimContent {
    Empty,
    /// Exactly what the last import from the origin has left.
    Imported,
    /// An update from the origin has begun, and has not finished.
    Unfinished,
    Other,
}

/// A message from the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferReport {
    Examined(ClaimContent),
    /// The receiver has passed its checks, and waits for the tree.
    Ready,
    /// The PVC already has the entry, so the receiver wants no tree.
    Skipped,
    /// The size of the tree to send.
    Measured {
        bytes: u64,
    },
    /// Bytes completed. It has the same JSON as the report in [`crate::volume_work`].
    Progress {
        bytes: u64,
    },
    Sent(SentTree),
    /// `aside` is the new path of the data that was replaced.
    Received {
        is_complete: bool,
        aside: Option<String>,
    },
    Sealed {
        path: String,
    },
}

/// The totals of a sender.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SentTree {
    pub files: u64,
    pub bytes: u64,
    /// The data that differed.
    pub sent_bytes: u64,
    /// The devices that were left out, and the files that lost a setuid bit or an extended attribute.
    pub reduced_files: u64,
}

/// Whether `path` is empty, or relative and without `.`, `..` and empty names.
#[must_use]
pub fn is_sub_path(path: &str) -> bool {
    path.is_empty() || path.split('/').all(|name| !matches!(name, "" | "." | "..") && !name.contains('\0'))
}
