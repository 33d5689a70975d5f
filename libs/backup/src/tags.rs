//! The tags that mark minipod's snapshots.

use rustic_core::repofile::SnapshotFile;

const OWN: &str = "minipod";
const BACKUP: &str = "backup=";
const CLAIM: &str = "claim=";

/// Without a claim, this is the snapshot of the manifest.
pub(crate) fn new_snapshot(backup: &str, claim: Option<&str>, host: &str) -> SnapshotFile {
    let mut snapshot = SnapshotFile { hostname: host.to_owned(), ..SnapshotFile::default() };
    snapshot.tags.add(OWN.to_owned());
    snapshot.tags.add(format!("{BACKUP}{backup}"));
    if let Some(claim) = claim {
        snapshot.tags.add(format!("{CLAIM}{claim}"));
    }
    snapshot
}

/// `None` for a foreign snapshot.
pub(crate) fn backup_of(snapshot: &SnapshotFile) -> Option<&str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(BACKUP)).filter(|_| snapshot.tags.contains(OWN))
}

pub(crate) fn is_manifest(snapshot: &SnapshotFile) -> bool {
    backup_of(snapshot).is_some() && !snapshot.tags.iter().any(|tag| tag.starts_with(CLAIM))
}

/// The ids under which a manifest may name a snapshot. `restic tag` and `restic copy` give a snapshot a new id.
pub(crate) fn ids(snapshot: &SnapshotFile) -> impl Iterator<Item = String> + use<> {
    [Some(snapshot.id), snapshot.original].into_iter().flatten().map(|id| id.to_hex().to_string())
}
