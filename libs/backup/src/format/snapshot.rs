//! restic's snapshot file, and the tags that identify minipod's snapshots.

use serde::{Deserialize, Serialize};

use super::id::Id;

/// The snapshot directory that contains the volumes, named after their PersistentVolumeClaims.
pub(crate) const CLAIMS: &str = "claims";
const MINIPOD_TAG: &str = "minipod";
const BACKUP: &str = "backup=";
const CLAIM: &str = "claim=";

#[derive(Deserialize, Serialize)]
pub(crate) struct Snapshot {
    pub time: jiff::Timestamp,
    pub tree: Id,
    #[serde(skip_deserializing)]
    paths: Vec<String>,
    #[serde(skip_deserializing)]
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
    /// The snapshot's original id. `restic tag` and `restic copy` give it a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original: Option<Id>,
    /// A copy of the backup's manifest (its JSON description), so that backups can be listed without the index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

impl Snapshot {
    pub(crate) fn of_claim(tree: Id, backup: &str, claim: &str, host: &str) -> Snapshot {
        let mut snapshot = Snapshot::new(tree, backup, format!("/{CLAIMS}/{claim}"), host);
        snapshot.tags.push(format!("{CLAIM}{claim}"));
        snapshot
    }

    pub(crate) fn of_manifest(tree: Id, backup: &str, json: String) -> Snapshot {
        Snapshot { description: Some(json), ..Snapshot::new(tree, backup, "/".to_owned(), MINIPOD_TAG) }
    }

    fn new(tree: Id, backup: &str, path: String, host: &str) -> Snapshot {
        let tags = vec![MINIPOD_TAG.to_owned(), format!("{BACKUP}{backup}")];
        let time = crate::now();
        Snapshot { time, tree, paths: vec![path], hostname: host.to_owned(), tags, original: None, description: None }
    }

    /// The backup's name, or `None` if another tool created the snapshot.
    pub(crate) fn backup(&self) -> Option<&str> {
        self.tags
            .iter()
            .find_map(|tag| tag.strip_prefix(BACKUP))
            .filter(|_| self.tags.iter().any(|tag| tag == MINIPOD_TAG))
    }

    pub(crate) fn is_of_claim(&self) -> bool {
        self.backup().is_some() && self.tags.iter().any(|tag| tag.starts_with(CLAIM))
    }
}
