//! The index of a restic repository, which maps blobs (file chunks and directory listings) to the pack files that
//! contain them. It uses 60 bytes of memory per blob.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    error::Error,
    files::{INDEX, PACKS, RepositoryFiles},
    format::{
        id::Id,
        is_default,
        pack::{self, Key, Slot},
    },
    maintenance::damage_record::DamageRecord,
    migrate::{MigratedIndexFile, StoredIndexFile},
};

/// The maximum number of blobs per index file, about 500 kB. That fits in the reserved space of a full disk.
pub(crate) const FILE_BLOBS: usize = 10_000;
/// Each save adds small index files. A prune merges them once there are more than this many.
const SMALL_FILES: usize = 8;

/// The index entry that lists one pack's blobs.
#[derive(Deserialize, Serialize)]
pub(crate) struct PackListing {
    pub id: Id,
    pub blobs: Box<[Slot]>,
    /// Set only if the pack size cannot be computed from its blobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    /// The pack is damaged, and `blobs` has only those that can still be read. restic ignores this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_damaged: bool,
    /// The index file that contains this listing, once it is written.
    #[serde(skip)]
    file: Option<Id>,
}

impl PackListing {
    pub(crate) fn whole(id: Id, blobs: Vec<Slot>) -> PackListing {
        PackListing { id, blobs: blobs.into(), size: None, is_damaged: false, file: None }
    }

    pub(crate) fn damaged(id: Id, blobs: Vec<Slot>, size: u64) -> PackListing {
        PackListing { size: Some(size), is_damaged: true, ..PackListing::whole(id, blobs) }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.unwrap_or_else(|| pack::size(&self.blobs))
    }

    pub(crate) fn agrees_with(&self, other: &PackListing) -> bool {
        (&self.blobs, self.size(), self.is_damaged) == (&other.blobs, other.size(), other.is_damaged)
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct IndexFile<L = PackListing> {
    pub packs: Vec<L>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<DamageRecord>,
}

impl<L> IndexFile<L> {
    pub(crate) fn new(packs: Vec<L>, damage: Option<DamageRecord>) -> IndexFile<L> {
        IndexFile { packs, damage }
    }
}

/// The content of all index files, with changes that may not be stored yet.
#[derive(Default)]
pub(crate) struct PackListings {
    pub packs: Vec<PackListing>,
    /// The damage records (lists of unrestorable snapshots), by index file.
    pub records: BTreeMap<Id, DamageRecord>,
    /// The index files that existed at load time.
    pub loaded: Vec<Id>,
    pub unreadable_files: u64,
    /// Index files with outdated entries.
    stale: BTreeSet<Id>,
}

impl PackListings {
    pub(crate) fn load(files: &RepositoryFiles) -> Result<PackListings, Error> {
        let mut all = PackListings::default();
        for (id, file) in files.read_all::<StoredIndexFile>(INDEX, |_| true)? {
            all.loaded.push(id);
            all.unreadable_files += u64::from(file.is_none());
            let MigratedIndexFile { file, unlisted, is_outdated } = file.unwrap_or_default().migrate();
            match file.damage {
                Some(record) if file.packs.is_empty() => drop(all.records.insert(id, record)),
                None if !file.packs.is_empty() && !is_outdated => {}
                _ => drop(all.stale.insert(id)),
            }

            all.packs.extend(file.packs.into_iter().map(|listing| PackListing { file: Some(id), ..listing }));
            all.packs.extend(unlisted);
        }

        all.packs.iter_mut().for_each(|listing| listing.blobs.sort_by_key(|slot| slot.offset));
        Ok(all)
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.stale.is_empty() && self.packs.iter().all(|listing| listing.file.is_some())
    }

    /// Marks a listing that was taken out of `packs` as permanently removed.
    pub(crate) fn discard(&mut self, listing: PackListing) {
        self.stale.extend(listing.file);
    }

    pub(crate) fn remove(&mut self, packs: &BTreeSet<Id>) {
        let removed = self.packs.extract_if(.., |listing| packs.contains(&listing.id));
        self.stale.extend(removed.filter_map(|listing| listing.file));
    }

    /// Writes the listings that are not in an index file yet.
    pub(crate) fn store_new(&mut self, files: &RepositoryFiles) -> Result<(), Error> {
        let positions: Vec<_> = (0..self.packs.len()).filter(|position| self.packs[*position].file.is_none()).collect();
        self.write(files, &positions)
    }

    /// Replaces the stale files, a few at a time, so that it needs little space. Call `store_new` first.
    pub(crate) fn replace_stale(&mut self, files: &RepositoryFiles) -> Result<(), Error> {
        let mut by_file = self.positions_by_file();
        let mut pending: Vec<_> = self.stale.iter().map(|id| (*id, by_file.remove(id).unwrap_or_default())).collect();
        pending.sort_by_key(|(_, positions)| std::cmp::Reverse(positions.len()));
        let mut replaced = Vec::new();
        let mut batch = Vec::new();

        while let Some((id, positions)) = pending.pop() {
            replaced.push(id);
            batch.extend(positions);
            if batch.is_empty() || pending.is_empty() || self.count_blobs(&batch) >= FILE_BLOBS {
                self.write(files, &std::mem::take(&mut batch))?;
                for id in replaced.drain(..) {
                    files.remove(INDEX, id)?;
                    self.stale.remove(&id);
                }
            }
        }

        Ok(())
    }

    pub(crate) fn join_small_files(&mut self, files: &RepositoryFiles) -> Result<(), Error> {
        let mut small = self.positions_by_file();
        small.retain(|_, positions| self.count_blobs(positions) < FILE_BLOBS / 2);
        if small.len() > SMALL_FILES {
            self.stale.extend(small.into_keys());
        }
        self.replace_stale(files)
    }

    fn positions_by_file(&self) -> BTreeMap<Id, Vec<usize>> {
        let mut by_file = BTreeMap::<_, Vec<_>>::new();
        for (position, listing) in self.packs.iter().enumerate() {
            if let Some(file) = listing.file {
                by_file.entry(file).or_default().push(position);
            }
        }
        by_file
    }

    fn count_blobs(&self, positions: &[usize]) -> usize {
        positions.iter().map(|position| self.packs[*position].blobs.len()).sum()
    }

    fn write(&mut self, files: &RepositoryFiles, mut positions: &[usize]) -> Result<(), Error> {
        while !positions.is_empty() {
            let mut blobs = 0;
            let last = positions.iter().position(|position| {
                blobs += self.packs[*position].blobs.len();
                blobs >= FILE_BLOBS
            });
            let (batch, rest) = positions.split_at(last.map_or(positions.len(), |last| last + 1));
            let file = IndexFile::new(batch.iter().map(|position| &self.packs[*position]).collect(), None);
            let id = files.write_json(INDEX, &file)?;
            batch.iter().for_each(|position| self.packs[*position].file = Some(id));
            positions = rest;
        }

        Ok(())
    }
}

/// A lookup table from blobs to their pack listings.
pub(crate) struct Index {
    listings: PackListings,
    /// Sorted by the blobs' keys.
    entries: Vec<Entry>,
}

struct Entry {
    /// The start of the blob's hash, which decides most comparisons without loading the listing.
    prefix: u32,
    pack: u32,
    slot: u32,
}

fn prefix(Id([a, b, c, d, ..]): Id) -> u32 {
    u32::from_be_bytes([a, b, c, d])
}

impl Entry {
    fn find<'a>(&self, listings: &'a PackListings) -> (Id, &'a Slot) {
        let listing = &listings.packs[self.pack as usize];
        (listing.id, &listing.blobs[self.slot as usize])
    }
}

impl Index {
    pub(crate) fn new(listings: PackListings) -> Index {
        let mut entries = Vec::with_capacity(listings.packs.iter().map(|listing| listing.blobs.len()).sum());
        for (pack, listing) in (0..).zip(&listings.packs) {
            entries.extend((0..).zip(&listing.blobs).map(|(slot, blob)| Entry { prefix: prefix(blob.id), pack, slot }));
        }
        let rank = |entry: &Entry| (entry.find(&listings).1.key(), entry.pack);
        entries.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| rank(a).cmp(&rank(b))));
        Index { listings, entries }
    }

    /// Loads only the blobs that a new backup may rely on: those in the stored index whose pack exists with the right
    /// size.
    pub(crate) fn reliable(files: &RepositoryFiles) -> Result<Index, Error> {
        // A save writes its packs before their index. So a save in progress appears consistent only if the index is
        // read first.
        let mut listings = PackListings::load(files)?;
        let sizes = files.list(PACKS)?;
        listings.packs.retain(|listing| listing.file.is_some() && sizes.get(&listing.id) == Some(&listing.size()));
        Ok(Index::new(listings))
    }

    pub(crate) fn listings(&self) -> &PackListings {
        &self.listings
    }

    pub(crate) fn into_listings(self) -> PackListings {
        self.listings
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// A unique number for this blob, less than `len`.
    pub(crate) fn number(&self, key: Key) -> Option<usize> {
        let compare =
            |entry: &Entry| entry.prefix.cmp(&prefix(key.0)).then_with(|| entry.find(&self.listings).1.key().cmp(&key));
        let number = self.entries.partition_point(|entry| compare(entry).is_lt());
        compare(self.entries.get(number)?).is_eq().then_some(number)
    }

    pub(crate) fn has(&self, key: Key) -> bool {
        self.number(key).is_some()
    }

    /// Every pack that contains the blob, with the blob's location in it.
    pub(crate) fn copies(&self, key: Key) -> impl Iterator<Item = (Id, &Slot)> {
        let entries = &self.entries[self.number(key).unwrap_or(self.len())..];
        entries.iter().map(|entry| entry.find(&self.listings)).take_while(move |(_, slot)| slot.key() == key)
    }
}
