//! Deletes backups by removing their snapshot files, like `restic forget`. A backup has one snapshot per volume, and
//! one for the *manifest* that lists them.

use std::collections::BTreeSet;

use super::damage_record::DamageRecord;
use crate::{
    catalog::{Catalog, StoredManifest},
    error::{Context, Error},
    files::SNAPSHOTS,
    format::id::Id,
    repository::Repository,
};

impl Repository {
    /// Deletes these backups and returns the number of deleted snapshots. [`Repository::prune`] frees the space.
    ///
    /// It also deletes minipod snapshots that no manifest references, and superseded manifests whose volume copies are
    /// all in the newer manifest of the same name. It never deletes snapshots that other tools created.
    pub fn forget(&self, backups: &[String]) -> Result<usize, Error> {
        let forget = || {
            let doomed = choose(&Catalog::load(&self.files)?, &DamageRecord::load(&self.files)?, backups);
            doomed.iter().try_for_each(|id| self.files.remove(SNAPSHOTS, *id)).map(|()| doomed.len())
        };
        forget().context("delete backups")
    }
}

/// Selects the snapshots to delete, in order: superseded manifests, current manifests, then volumes. A crash therefore
/// leaves each backup either intact or deleted.
fn choose(catalog: &Catalog, record: &DamageRecord, backups: &[String]) -> Vec<Id> {
    let is_replaced = |old: &StoredManifest| {
        catalog.visible(&old.manifest.name).filter(|new| new.id != old.id).is_some_and(|new| {
            let is_sound = new.is_readable() && new.top.is_some_and(|top| !record.damaged.contains(&top));
            let copies: BTreeSet<Id> = new.claim_snapshots().collect();
            is_sound && old.is_readable() && old.claim_snapshots().all(|id| copies.contains(&id))
        })
    };
    let (gone, kept): (Vec<&StoredManifest>, Vec<&StoredManifest>) =
        catalog.manifests.iter().partition(|stored| backups.contains(&stored.manifest.name) || is_replaced(stored));
    let named_by =
        |all: &[&StoredManifest]| all.iter().flat_map(|stored| stored.claim_snapshots()).collect::<BTreeSet<Id>>();
    let needed = named_by(&kept);
    let released = named_by(&gone);

    // An unreadable manifest may reference any snapshot of its backup, and a damaged file may belong to any backup.
    let may_be_named = |backup: &str| {
        let may_be_of_backup = |stored: &StoredManifest| stored.top.is_none() || stored.manifest.name == backup;
        !backups.iter().any(|name| name == backup) && kept.iter().any(|it| !it.is_readable() && may_be_of_backup(it))
    };
    let orphans = catalog.snapshots.0.iter().filter(|(id, snapshot)| match snapshot {
        _ if needed.contains(id) => false,
        None => released.contains(id),
        Some(snapshot) => {
            let is_named = snapshot.original.is_some_and(|id| needed.contains(&id));
            snapshot.is_of_claim() && !is_named && !snapshot.backup().is_some_and(may_be_named)
        }
    });
    gone.iter().map(|stored| stored.id).chain(orphans.map(|(id, _)| *id)).collect()
}
