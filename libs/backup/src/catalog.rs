//! Lists, reads and deletes complete backups.

use std::{
    collections::HashSet,
    io::{self, Read, Write},
    sync::Arc,
};

use rustic_core::{
    jiff::{SignedDuration, Timestamp},
    repofile::{SnapshotFile, SnapshotId},
};

use crate::{
    blobs,
    error::{Context, Error},
    manifest::{MANIFEST_FILE, Manifest},
    repository::{Indexed, Repository},
    tags,
};

/// A snapshot that no manifest names may belong to a running backup until it has this age.
const ORPHAN_AGE: SignedDuration = SignedDuration::from_hours(24);
/// Enough for 50,000 claims.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;

impl Repository {
    /// minipod's snapshots, the newest first.
    fn own_snapshots(&self) -> Result<Vec<SnapshotFile>, Error> {
        let mut snapshots = self.opened()?.get_all_snapshots().context("read the snapshots")?;
        snapshots.retain(|snapshot| tags::backup_of(snapshot).is_some());
        snapshots.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.time.timestamp()));
        Ok(snapshots)
    }

    fn manifests<'a>(&self, snapshots: impl Iterator<Item = &'a SnapshotFile>) -> Result<Vec<Manifest>, Error> {
        let mut indexed: Option<Arc<Indexed>> = None;
        let mut read = |snapshot: &SnapshotFile| {
            if let Some(json) = &snapshot.description {
                return Manifest::decode(json.as_bytes());
            }
            // `restic tag` and `restic copy` drop the description.
            let indexed = match &indexed {
                Some(indexed) => indexed.clone(),
                None => indexed.insert(Arc::new(self.indexed()?)).clone(),
            };
            let node = blobs::child(&indexed, Some(snapshot.tree), MANIFEST_FILE)?;
            let mut json = Vec::new();
            blobs::content(indexed, node).take(MAX_MANIFEST_BYTES).read_to_end(&mut json).context(MANIFEST_FILE)?;
            Manifest::decode(&json)
        };
        let snapshots = snapshots.filter(|snapshot| tags::is_manifest(snapshot));
        snapshots.map(|snapshot| read(snapshot).context(format_args!("read snapshot {}", snapshot.id))).collect()
    }

    /// The complete backups, the oldest first. Of several with one name, only the one that was finished last counts.
    pub fn backups(&self) -> Result<Vec<Manifest>, Error> {
        let manifests = self.own_snapshots().and_then(|snapshots| self.manifests(snapshots.iter()));
        let mut manifests = manifests.context("list the backups")?;
        let mut names = HashSet::new();
        manifests.retain(|manifest| names.insert(manifest.name.clone()));
        manifests.reverse();
        manifests.sort_by_key(|manifest| manifest.time_ms);
        Ok(manifests)
    }

    /// Reads one of the files that [`finish`](Repository::finish) has saved.
    pub fn read_file(&self, backup: &str, file: &str, into: &mut dyn Write) -> Result<(), Error> {
        let mut read = || {
            let is_wanted = |found: &SnapshotFile| tags::is_manifest(found) && tags::backup_of(found) == Some(backup);
            let snapshot = self.own_snapshots()?.into_iter().find(is_wanted);
            let snapshot = snapshot.ok_or_else(|| Error::new("the repository has no complete backup of this name"))?;
            let indexed = Arc::new(self.indexed()?);
            let node = blobs::child(&indexed, Some(snapshot.tree), file)?;
            io::copy(&mut blobs::content(indexed, node), into).map(drop).context("copy the content")
        };
        read().context(format_args!("read {file} of backup {backup}"))
    }

    /// Deletes these backups, and returns the number of deleted snapshots. [`Repository::prune`] frees the space.
    ///
    /// It also deletes minipod's snapshots that no manifest names, such as drafts, if they belong to the backup
    /// `finished` or are older than a day. It never deletes a foreign snapshot.
    pub fn forget(&self, backups: &[String], finished: &str) -> Result<usize, Error> {
        let forget = || {
            let snapshots = self.own_snapshots()?;
            let kept = self.manifests(snapshots.iter().filter(|snapshot| !is_of(snapshot, backups)))?;
            let doomed = Doomed::choose(&snapshots, &kept, backups, finished, Timestamp::now());
            let opened = self.opened()?;
            // The manifests go first, so that a crash leaves no backup that looks complete and is not.
            opened.delete_snapshots(&doomed.manifests).context("delete a manifest")?;
            opened.delete_snapshots(&doomed.claims).context("delete a snapshot")?;
            Ok::<_, Error>(doomed.manifests.len() + doomed.claims.len())
        };
        forget().context("delete backups")
    }
}

fn is_of(snapshot: &SnapshotFile, backups: &[String]) -> bool {
    backups.iter().any(|name| tags::backup_of(snapshot) == Some(name))
}

#[derive(Default)]
struct Doomed {
    manifests: Vec<SnapshotId>,
    claims: Vec<SnapshotId>,
}

impl Doomed {
    /// A manifest that a newer one of its name hides stays too: a node that adds a snapshot must not delete another.
    fn choose(own: &[SnapshotFile], kept: &[Manifest], backups: &[String], finished: &str, now: Timestamp) -> Doomed {
        let named: HashSet<&str> = kept.iter().flat_map(|kept| &kept.claims).map(|claim| &*claim.snapshot).collect();
        let mut doomed = Doomed::default();
        for snapshot in own {
            let is_asked_for = is_of(snapshot, backups);
            let is_over = tags::backup_of(snapshot) == Some(finished)
                || now.duration_since(snapshot.time.timestamp()) > ORPHAN_AGE;
            if tags::is_manifest(snapshot) {
                doomed.manifests.extend(is_asked_for.then_some(snapshot.id));
            } else if (is_asked_for || is_over) && !tags::ids(snapshot).any(|id| named.contains(&*id)) {
                doomed.claims.push(snapshot.id);
            }
        }
        doomed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_without_a_manifest_stays_for_a_day() {
        let own = [tags::new_snapshot("running", Some("data"), "node")];
        let doomed_after = |hours| {
            let now = Timestamp::now() + SignedDuration::from_hours(hours);
            Doomed::choose(&own, &[], &[], "other", now).claims.len()
        };
        assert_eq!((doomed_after(23), doomed_after(25)), (0, 1));
    }
}
