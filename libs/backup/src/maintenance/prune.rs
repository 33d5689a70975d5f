//! Prunes a restic repository: deletes or rewrites pack files to free the blobs that no snapshot references.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;

use super::{
    plan::{BlobUsage, PrunePlan, RepackSource, plan},
    repair::{CheckedIndex, IndexCheck},
};
use crate::{
    error::{Context, Error, Unless},
    files::{LOCKS, PACKS, RepositoryFiles},
    format::{
        blob::{BlobContent, SealedBlob},
        id::Id,
        pack::Slot,
    },
    index::PackListings,
    repository::Repository,
    storage::limit::used_bytes,
};

/// A running restic renews its lock well within this time.
const FRESH_LOCK_SECONDS: u64 = 30 * 60;

/// The result of [`Repository::prune`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PruneReport {
    /// The space that was freed.
    pub freed_bytes: u64,
    /// The repository size after the prune.
    pub used_bytes: u64,
    /// The bytes that are kept only because a damaged backup may need them. Deleting that backup frees them.
    pub held_bytes: u64,
}

#[derive(Deserialize)]
struct Lock {
    time: jiff::Timestamp,
}

impl Repository {
    /// Deletes unreferenced blobs, including those of unfinished saves. Also does the work of
    /// [`Repository::repair_index`]. Works on a full disk, and fails while restic holds a lock.
    pub fn prune(&self) -> Result<PruneReport, Error> {
        let files = &RepositoryFiles { may_use_reserve: true, ..self.files.clone() };
        let measure = || used_bytes(&*files.storage).context("list its files");
        let prune = || {
            let before = measure()?;
            check_locks(files)?;
            let checked = IndexCheck::begin(files)?.recheck_damaged()?.check_snapshots()?;
            let plan = decide(&checked)?;
            let suspects = checked.reader.suspects();

            // restic may have started during the walk.
            check_locks(files)?;
            plan.unused.iter().try_for_each(|id| files.remove(PACKS, *id))?;
            let mut repacker = Repacker { files, listings: checked.store(&plan.unused)?, suspects };

            // If a step does not fit, neither do the later ones of its kind.
            for steps in plan.steps.chunk_by(|a, b| a[0].kind() == b[0].kind()) {
                steps.iter().try_for_each(|step| repacker.perform(step)).unless(Error::is_full)?;
            }

            let Repacker { mut listings, suspects, .. } = repacker;
            listings.join_small_files(files).unless(Error::is_full)?;
            drop(listings);
            if !suspects.is_empty() {
                self.verify_packs(suspects)?;
            }

            let used_bytes = measure()?;
            Ok::<_, Error>(PruneReport {
                freed_bytes: before.saturating_sub(used_bytes),
                used_bytes,
                held_bytes: plan.held_bytes,
            })
        };
        prune().context("prune the repository")
    }
}

fn check_locks(files: &RepositoryFiles) -> Result<(), Error> {
    // A lock from the far future is as stale as an old one.
    let is_fresh = |lock: &Lock| lock.time.as_second().abs_diff(crate::now().as_second()) < FRESH_LOCK_SECONDS;
    if files.read_all(LOCKS, |_| true)?.values().flatten().any(is_fresh) {
        return Err(Error::new("restic has locked it: wait until restic has ended, or run restic unlock"));
    }
    Ok(())
}

fn decide(CheckedIndex { reader, used_blobs, record, .. }: &CheckedIndex) -> Result<PrunePlan, Error> {
    let index = &reader.index;
    let packs = &index.listings().packs;
    let is_used = |slot: &Slot| index.number(slot.key()).is_some_and(|number| used_blobs.is_used[number]);

    // If a blob has several copies, keep the first readable one. The index alone may be wrong.
    let mut chosen = BTreeMap::new();
    for (pack, slot) in packs.iter().flat_map(|listing| listing.blobs.iter().map(|slot| (listing.id, slot))) {
        let needs_choice =
            index.copies(slot.key()).nth(1).is_some() && is_used(slot) && !chosen.contains_key(&slot.key());
        if needs_choice && reader.read_copy(pack, slot)?.is_some() {
            chosen.insert(slot.key(), (pack, slot));
        }
    }

    // A pack may only look damaged because somebody is copying it back right now.
    let mut held = record.held.clone();
    held.extend(packs.iter().filter(|listing| listing.is_damaged && !record.is_empty()).map(|listing| listing.id));
    Ok(plan(packs, &held, |pack, slot| match chosen.get(&slot.key()) {
        Some(position) if *position != (pack, slot) => BlobUsage::Duplicate,
        _ if is_used(slot) => BlobUsage::Needed,
        _ => BlobUsage::Unused,
    }))
}

struct Repacker<'a> {
    files: &'a RepositoryFiles,
    listings: PackListings,
    /// The packs in which a needed blob is damaged.
    suspects: BTreeSet<Id>,
}

impl Repacker<'_> {
    fn perform(&mut self, step: &[RepackSource]) -> Result<(), Error> {
        let mut emptied = BTreeSet::new();
        let mut blobs = Vec::new();
        for source in step {
            let Some(kept) = self.read(source)? else {
                self.suspects.insert(source.id);
                continue;
            };
            blobs.extend(kept);
            emptied.insert(source.id);
        }

        match self.write(blobs) {
            // Half of the step may fit, and then frees space for the other half.
            Err(error) if error.is_full() && step.len() > 1 => {
                return step.chunks(step.len().div_ceil(2)).try_for_each(|half| self.perform(half));
            }
            written => written?,
        }

        self.listings.remove(&emptied);
        // restic may try only one copy of a blob, so remove the old listings before their packs if space allows.
        self.listings.replace_stale(self.files).unless(Error::is_full)?;
        emptied.iter().try_for_each(|id| self.files.remove(PACKS, *id))?;
        self.listings.replace_stale(self.files)
    }

    /// Returns `None` if one of the blobs is damaged.
    fn read(&self, source: &RepackSource) -> Result<Option<Vec<SealedBlob>>, Error> {
        let start = source.kept.iter().map(|slot| slot.range().start).min().unwrap_or(0);
        let end = source.kept.iter().map(|slot| slot.range().end).max().unwrap_or(0);
        let content = self.files.read(PACKS, source.id, start as u64..end as u64)?.unwrap_or_default();
        let take = |slot: &Slot| {
            let sealed = content.get(slot.range().start - start..slot.range().end - start)?;
            BlobContent::open(sealed, slot, &self.files.cipher)?;
            // A slice would keep the whole old pack in memory.
            let bytes = Bytes::copy_from_slice(sealed);
            Some(SealedBlob { key: slot.key(), bytes, uncompressed_length: slot.uncompressed_length })
        };
        Ok(source.kept.iter().map(take).collect())
    }

    /// Writes a pack and its index entry. If the disk is full, neither is left behind.
    fn write(&mut self, blobs: Vec<SealedBlob>) -> Result<(), Error> {
        if blobs.is_empty() {
            return Ok(());
        }
        self.listings.packs.push(self.files.write_pack(blobs)?);
        let stored = self.listings.store_new(self.files);
        if let Some(listing) = self.listings.packs.pop_if(|_| stored.as_ref().is_err_and(Error::is_full)) {
            self.files.remove(PACKS, listing.id)?;
        }
        stored
    }
}
