//! The backup manifest, which describes a finished backup and its PVCs. This is a stored format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{Context, Error};

/// The manifest's file name in the backup's final restic snapshot.
pub(crate) const MANIFEST_FILE: &str = "manifest.json";
pub(crate) const FORMAT: u32 = 1;
/// The prefix of an image name in [`Manifest::missing`]. PVC names cannot contain spaces.
pub const MISSING_IMAGE: &str = "image ";

/// The contents of a backup.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Manifest {
    /// The version of this format. [`Repository::finish`](crate::Repository::finish) writes 1.
    pub format: u32,
    /// The backup's name.
    pub name: String,
    /// The backup plan (schedule) that started the backup, if any.
    pub plan: String,
    /// Empty for a cluster backup.
    pub namespace: String,
    /// The user who requested the backup.
    pub author: String,
    /// The backup time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Whether the backup covers only selected PVCs.
    pub is_partial: bool,
    /// The saved volumes.
    pub claims: Vec<ClaimCopy>,
    /// The number of saved objects.
    pub objects: u64,
    /// The datastore format of those objects. An amended backup keeps it.
    pub objects_format: u32,
    /// The namespaces that a cluster backup covers.
    pub namespaces: Vec<String>,
    /// Messages that describe what the backup omits.
    pub left_out: Vec<String>,
    /// Increases with each manifest in a repository, independently of clocks. A nonzero value means that the
    /// snapshots were checked against the index before the manifest was written.
    pub sequence: u64,
    /// For an amended backup, the `sequence` of its first manifest. It determines the order of the backups.
    pub first_sequence: Option<u64>,
    /// The PVCs whose data the backup should contain, but lacks. A cluster backup lists `NAMESPACE/NAME` here, or
    /// `NAMESPACE/` for a whole namespace, or [`MISSING_IMAGE`] and a name. `left_out` gives the reasons.
    pub missing: Vec<String>,
    /// The `left_out` message for each image in `missing` and, in a namespace backup, for each PVC.
    pub reasons: BTreeMap<String, String>,
    /// The backup lacks objects of kinds that its author may not list.
    pub lacks_kinds: bool,
    /// For a cluster backup, the number of PVCs across all namespaces.
    pub total_claims: u64,
    /// The total size of those PVCs.
    pub total_bytes: u64,
    /// Why the backup's own files cannot be read. Only `Repository::backups` sets it.
    #[serde(skip)]
    pub damage: Option<String>,
}

/// The saved volume of a PVC.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClaimCopy {
    /// The PVC's name.
    pub name: String,
    /// The PVC's UID.
    pub uid: String,
    /// The node that held the volume.
    pub node: String,
    /// The id of the snapshot.
    pub snapshot: String,
    /// The point in time of the copy, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The size of all files.
    pub bytes: u64,
    /// The number of files.
    pub files: u64,
    /// The consistency group: PVCs with the same number were captured at the same point in time.
    pub group: u32,
    /// The [`Manifest::sequence`] of the first manifest that had this copy.
    pub sequence: u64,
    /// The space that a restore needs, excluding holes and counting hard-linked files once. `None` if unknown.
    pub disk_bytes: Option<u64>,
    /// The glob patterns of excluded paths.
    pub excluded: Vec<String>,
    /// If the PVC stood for host paths: their root, which is the snapshot's root.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_root: String,
    /// The saved paths, relative to `host_root`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_entries: Vec<String>,
    /// The size of the files in each of `host_entries`. Empty if unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_entry_bytes: Vec<u64>,
    /// Why the copy cannot be restored. Only `Repository::backups` sets it.
    #[serde(skip)]
    pub damage: Option<String>,
}

impl Manifest {
    pub(crate) fn sort_order(&self) -> u64 {
        self.first_sequence.unwrap_or(self.sequence)
    }

    pub(crate) fn encode(&self) -> Result<String, Error> {
        if self.format > FORMAT {
            return Err(Error::new(format!(
                "the manifest has format {}, which this minipod cannot write",
                self.format
            )));
        }

        serde_json::to_string(&Manifest { format: FORMAT, ..self.clone() }).context("encode the manifest")
    }
}
