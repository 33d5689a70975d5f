//! Verifies a restic repository: repairs the index to match the pack files, and records which snapshots are damaged.
//!
//! Backups share blobs, and deduplication trusts the index. A lost blob must therefore be removed from the index. The
//! next backup then stores it again, which also heals older backups. Nothing here deletes a pack.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    damage_record::DamageRecord,
    walk::{SnapshotWalker, TreeIntegrity, UsedBlobs},
};
use crate::{
    catalog::Catalog,
    error::{Context, Error, Unless},
    files::{PACKS, RepositoryFiles},
    format::{
        blob::BlobContent,
        id::Id,
        pack::{self, Slot},
    },
    index::{Index, PackListing, PackListings},
    reader::{BlobSource, Reader},
    repository::Repository,
};

/// The result of [`Repository::verify`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct VerifyReport {
    /// The total size of the packs that were read.
    pub read_bytes: u64,
    /// The size of all packs.
    pub stored_bytes: u64,
    /// The number of damaged or missing files found.
    pub damaged_files: u64,
}

impl Repository {
    /// Repairs the index before a backup. Compares it with the names and sizes of the packs, and reads those that
    /// differ.
    ///
    /// Lost blobs are removed from the index, and [`Repository::backups`] reports the damage. Unindexed packs, which
    /// were copied back or left by an interrupted save, are added.
    pub fn repair_index(&self) -> Result<(), Error> {
        let repair_index = || {
            let index_check = IndexCheck::begin(&self.files)?;
            if index_check.listings.is_stored() {
                Ok(())
            } else {
                index_check.check_snapshots()?.store(&BTreeSet::new()).map(drop)
            }
        };
        repair_index().context("check the repository")
    }

    /// Repairs the index, walks all snapshots, and reads every pack whose first id byte is in `parts`.
    pub fn verify(&self, parts: &[u8]) -> Result<VerifyReport, Error> {
        self.verify_chosen(|sizes| sizes.keys().copied().filter(|id| parts.contains(&id.0[0])).collect())
    }

    /// Like `verify`, but reads at least `percent` of the stored bytes, starting at the id prefix `first`.
    pub fn verify_percent(&self, first: u8, percent: u8) -> Result<VerifyReport, Error> {
        self.verify_chosen(|sizes| {
            let mut packs = Vec::from_iter(sizes);
            packs.sort_by_key(|(id, _)| id.0[0].wrapping_sub(first));
            let mut remaining_bytes = sizes.values().sum::<u64>().saturating_mul(percent.into()).div_ceil(100);
            let chosen = packs.into_iter().take_while(|(_, size)| {
                let needs_more = remaining_bytes > 0;
                remaining_bytes = remaining_bytes.saturating_sub(**size);
                needs_more
            });
            chosen.map(|(id, _)| *id).collect()
        })
    }

    /// `choose` selects the packs to read, given the size of each.
    fn verify_chosen(&self, choose: impl FnOnce(&BTreeMap<Id, u64>) -> BTreeSet<Id>) -> Result<VerifyReport, Error> {
        let verify = || {
            let mut index_check = IndexCheck::begin(&self.files)?;
            index_check.examine(choose(&index_check.sizes))?;
            let checked = index_check.check_snapshots()?;
            let verified = checked.verified;
            checked.store(&BTreeSet::new()).map(|_| verified)
        };
        verify().context("verify the repository")
    }

    /// Like [`Repository::verify`], for these packs.
    pub(crate) fn verify_packs(&self, suspects: BTreeSet<Id>) -> Result<(), Error> {
        let mut index_check = IndexCheck::begin(&self.files)?;
        index_check.examine(suspects)?;
        index_check.check_snapshots()?.store(&BTreeSet::new()).map(drop)
    }
}

/// Builds a corrected index in memory, with one entry (listing) per pack. Writes nothing to the storage.
pub(super) struct IndexCheck<'a> {
    files: &'a RepositoryFiles,
    listings: PackListings,
    sizes: BTreeMap<Id, u64>,
    examined: BTreeSet<Id>,
    missing_packs: BTreeSet<Id>,
    verified: VerifyReport,
}

/// Groups the listings by pack and drops duplicates.
fn take_by_pack(listings: &mut PackListings) -> BTreeMap<Id, Vec<PackListing>> {
    let mut by_pack = BTreeMap::<_, Vec<PackListing>>::new();
    for listing in std::mem::take(&mut listings.packs) {
        let known = by_pack.entry(listing.id).or_insert_with(|| Vec::with_capacity(1));
        if known.first().is_some_and(|first| first.agrees_with(&listing)) {
            listings.discard(listing);
        } else {
            known.push(listing);
        }
    }

    by_pack
}

impl IndexCheck<'_> {
    pub(super) fn begin(files: &RepositoryFiles) -> Result<IndexCheck<'_>, Error> {
        let listings = PackListings::load(files)?;
        let sizes = files.list(PACKS)?;
        let verified = VerifyReport {
            read_bytes: 0,
            stored_bytes: sizes.values().sum(),
            damaged_files: listings.unreadable_files,
        };
        let mut index_check =
            IndexCheck { files, listings, sizes, examined: BTreeSet::new(), missing_packs: BTreeSet::new(), verified };
        index_check.examine(BTreeSet::new())?;
        Ok(index_check)
    }

    /// Reads the `wanted` packs, and every pack that does not have exactly one listing of the right size.
    fn examine(&mut self, wanted: BTreeSet<Id>) -> Result<(), Error> {
        let mut by_pack = take_by_pack(&mut self.listings);
        for (&id, &size) in &self.sizes {
            let mut known = by_pack.remove(&id).unwrap_or_default();
            let is_plausible = matches!(&known[..], [only] if only.size() == size);
            if (is_plausible && !wanted.contains(&id)) || !self.examined.insert(id) {
                self.listings.packs.extend(known);
                continue;
            }

            let found = read_pack(self.files, id, size, &known)?;
            self.verified.read_bytes += size;
            self.verified.damaged_files += u64::from(found.as_ref().is_none_or(|found| found.is_damaged));
            if let Some(found) = found {
                let stored = known.iter().position(|listing| listing.agrees_with(&found));
                self.listings.packs.push(stored.map_or(found, |position| known.swap_remove(position)));
            }
            known.into_iter().for_each(|listing| self.listings.discard(listing));
        }

        self.missing_packs.extend(by_pack.keys());
        by_pack.into_values().flatten().for_each(|listing| self.listings.discard(listing));
        Ok(())
    }

    /// Reads the damaged packs again, because somebody may have replaced them with good copies.
    pub(super) fn recheck_damaged(mut self) -> Result<Self, Error> {
        let damaged = self.listings.packs.iter().filter(|listing| listing.is_damaged);
        self.examine(damaged.map(|listing| listing.id).collect()).map(|()| self)
    }

    /// Walks all snapshots, including those of other tools.
    pub(super) fn check_snapshots(mut self) -> Result<CheckedIndex, Error> {
        let catalog = Catalog::load(self.files)?;
        let former = DamageRecord::join(self.listings.records.values());
        loop {
            let reader = Reader::new(self.files, Index::new(std::mem::take(&mut self.listings)));
            let (mut record, used_blobs) = walk_all(&reader, &catalog)?;
            let suspects = reader.suspects();
            if !suspects.is_subset(&self.examined) {
                self.listings = reader.index.into_listings();
                self.examine(suspects)?;
                continue;
            }

            record.hold(&former, &self.sizes, &self.missing_packs);
            self.verified.damaged_files += catalog.snapshots.0.values().filter(|file| file.is_none()).count() as u64;

            // An interrupted prune leaves the listings of packs that nothing needs.
            self.verified.damaged_files += if record.is_empty() { 0 } else { self.missing_packs.len() as u64 };
            return Ok(CheckedIndex { reader, used_blobs, record, verified: self.verified });
        }
    }
}

/// Lists a pack's readable blobs. If its header is unreadable, the `known` listings provide their offsets.
fn read_pack(files: &RepositoryFiles, id: Id, size: u64, known: &[PackListing]) -> Result<Option<PackListing>, Error> {
    let Some((content, has_its_hash)) = files.read_checked(PACKS, id, size)? else { return Ok(None) };
    let header = pack::sealed_header(&content).and_then(|sealed| pack::decode_header(&files.cipher.open(sealed)?));
    let is_sound = has_its_hash && header.is_some();
    let mut slots = header.unwrap_or_else(|| known.iter().flat_map(|listing| &listing.blobs).copied().collect());
    let open = |slot: &Slot| BlobContent::open(content.get(slot.range())?, slot, &files.cipher);
    slots.retain(|slot| open(slot).is_some());
    slots.sort_by_key(|slot| slot.offset);
    slots.dedup();
    let is_whole = is_sound && pack::size(&slots) == size;
    Ok(Some(if is_whole { PackListing::whole(id, slots) } else { PackListing::damaged(id, slots, size) }))
}

fn walk_all(reader: &Reader, catalog: &Catalog) -> Result<(DamageRecord, UsedBlobs), Error> {
    let mut walk = SnapshotWalker::new(reader);
    let mut record = DamageRecord::default();
    let visible: BTreeMap<_, _> = catalog.manifests.iter().map(|stored| (&stored.manifest.name, stored)).collect();
    let claims = visible.values().flat_map(|stored| &stored.manifest.claims);
    let missing = claims.filter(|claim| catalog.snapshots.top(&claim.snapshot).is_none());
    record.unwalkable.extend(missing.filter_map(|claim| Id::parse(&claim.snapshot)));

    for (id, snapshot) in &catalog.snapshots.0 {
        let Some(snapshot) = snapshot else {
            record.unwalkable.insert(*id);
            continue;
        };
        let integrity = walk.check_tree(snapshot.tree)?;
        record.damaged.extend((integrity != TreeIntegrity::Intact).then_some(snapshot.tree));
        record.unwalkable.extend((integrity == TreeIntegrity::MissingDirectory).then_some(snapshot.tree));
    }

    Ok((record, walk.used_blobs))
}

/// A corrected index, and the result of checking all snapshots against it.
pub(super) struct CheckedIndex {
    pub reader: Reader,
    pub used_blobs: UsedBlobs,
    pub record: DamageRecord,
    verified: VerifyReport,
}

impl CheckedIndex {
    /// Writes the damage record, and the index without the `deleted` packs.
    pub(super) fn store(self, deleted: &BTreeSet<Id>) -> Result<PackListings, Error> {
        let files = &self.reader.files.clone();
        let mut refiled = Vec::new();
        for key in self.used_blobs.misfiled {
            let Some(content) = self.reader.get(key).unless(Error::is_damage)? else { continue };
            refiled.extend(files.write_pack(vec![content.seal(key, &files.cipher)]).unless(Error::is_full)?);
        }

        let mut listings = self.reader.index.into_listings();
        listings.packs.extend(refiled);
        listings.remove(deleted);

        // A snapshot counts as healed only after its blobs are listed. A wrong listing stays until its damage is
        // recorded, so that the next call finds it again after a crash.
        listings.store_new(files)?;
        self.record.store(files, &listings.records)?;
        listings.replace_stale(files)?;
        Ok(listings)
    }
}
