//! Compares a tree with its previous index (a list of its entries and block hashes), reports the differences and writes
//! the next index.
//!
//! The next index describes exactly what was reported, even where the tree changed during the scan.

use super::content::{self, BLOCK_BYTES};
use super::filter::{Filter, Verdict};
use super::frame::{BlockHash, Frame};
use super::index::{Index, IndexWriter};
use super::item::{Item, Kind, StatFingerprint};
use super::sync_point::SyncPoint;
use super::walk::Walker;
use crate::entry::{Entry, FileKind, LinkGroups, compare_paths, is_below};
use crate::error::{Context, Error};
use std::borrow::Cow;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

/// The running totals of one pass.
#[derive(Clone, Copy, Default, Debug)]
pub struct Totals {
    /// The number of non-directory entries.
    pub files: u64,
    /// The total size of all files, changed or not, as [`measure`](crate::measure) counts it.
    pub bytes: u64,
    /// The data that was read, because its file may have changed.
    pub read_bytes: u64,
    /// The data that was sent, because it differs. Names and attributes do not count.
    pub sent_bytes: u64,
    /// The devices that a [`Filter`] has left out, and the entries from which it has removed a privilege.
    pub reduced_files: u64,
}

/// Receives the changes that a scan finds.
pub(crate) trait ChangeSink {
    fn change(&mut self, frame: &Frame) -> Result<(), Error>;
    fn progress(&mut self, totals: &Totals);
}

/// For a scan that only builds an index.
pub(crate) struct DiscardChanges;

impl ChangeSink for DiscardChanges {
    fn change(&mut self, _: &Frame) -> Result<(), Error> {
        Ok(())
    }

    fn progress(&mut self, _: &Totals) {}
}

pub(crate) fn scan(
    root: &OwnedFd,
    scratch: &Path,
    previous: Index,
    sync: SyncPoint,
    filter: &Filter,
    changes: &mut dyn ChangeSink,
) -> Result<(Index, Totals), Error> {
    let mut scan = Scan {
        walker: Walker::at(root)?,
        previous,
        next: IndexWriter::new(scratch)?,
        sync,
        changes,
        links: LinkGroups::default(),
        last_removed: None,
        totals: Totals::default(),
        block: vec![0; BLOCK_BYTES as usize],
    };
    while scan.walker.advance() {
        if !filter.selects(scan.walker.path()) {
            continue;
        }

        let Some(mut entry) = scan.walker.entry()? else { continue };
        let verdict = filter.apply(&mut entry);
        scan.totals.reduced_files += u64::from(verdict != Verdict::Kept);
        if verdict != Verdict::LeftOut {
            scan.visit(&entry)?;
        }
        scan.changes.progress(&scan.totals);
    }

    scan.remove_while(|_| true)?;
    Ok((scan.next.finish()?, scan.totals))
}

struct Scan<'a> {
    walker: Walker,
    previous: Index,
    next: IndexWriter,
    sync: SyncPoint,
    changes: &'a mut dyn ChangeSink,
    links: LinkGroups,
    /// The last path that was removed or stopped being a directory. Its children are removed too.
    last_removed: Option<Vec<u8>>,
    totals: Totals,
    block: Vec<u8>,
}

impl Scan<'_> {
    fn visit(&mut self, entry: &Entry) -> Result<(), Error> {
        self.remove_while(|old| compare_paths(&old.path, &entry.path).is_lt())?;
        let old = self.previous.item_if(|old| old.path == entry.path)?;

        // Every directory is reported: the receiver opens it for the paths below, and sets its mtime after them.
        if entry.kind == FileKind::Directory {
            return self.report(Item::of(entry), None);
        }

        self.last_removed = Some(entry.path.clone());
        self.totals.files += 1;

        // Every hard link is reported, because the inode's first path may have become a new inode at the receiver. Only
        // a first path is ever updated in place, so no two files of this tree write to one inode there.
        if let Some(first) = self.links.earlier_name(entry) {
            return self.report(Item::hard_link(entry.path.clone(), first), None);
        }

        let bytes_after = self.totals.bytes + self.walker.data_bytes();
        let stat_fingerprint = StatFingerprint::of(entry);
        match old {
            Some(old) if old.stat_fingerprint == Some(stat_fingerprint) && old.size == entry.size => self.keep(old)?,
            _ => {
                let is_update = entry.kind == FileKind::File && old.is_some_and(|old| old.is(Kind::File));
                let file = self.walker.open(entry)?;

                // A file that was just unlinked is reported as all zeros, and the next scan corrects that.
                let is_whole = file.is_some() || entry.kind != FileKind::File;
                let stat_fingerprint = (is_whole && self.sync.trusts_ctime(entry.ctime)).then_some(stat_fingerprint);
                self.report(Item { is_update, ..Item::of(entry) }, stat_fingerprint)?;
                if let Some(file) = file {
                    self.compare_blocks(&file, entry, bytes_after)?;
                }
                self.clear_blocks_before(entry.size.div_ceil(BLOCK_BYTES))?;
            }
        }

        self.totals.bytes = bytes_after;
        Ok(())
    }

    fn report(&mut self, item: Item, stat_fingerprint: Option<StatFingerprint>) -> Result<(), Error> {
        self.changes.change(&Frame::Item(Cow::Borrowed(&item)))?;
        self.next.add_item(Item { stat_fingerprint, ..item })
    }

    fn keep(&mut self, old: Item) -> Result<(), Error> {
        self.next.add_item(old)?;
        while let Some((number, hash)) = self.previous.hash_if(|_| true)? {
            self.next.add_hash(number, hash)?;
        }
        Ok(())
    }

    fn remove_while(&mut self, is_missing: impl Fn(&Item) -> bool) -> Result<(), Error> {
        while let Some(old) = self.previous.item_if(&is_missing)? {
            if !self.last_removed.as_ref().is_some_and(|last_removed| is_below(&old.path, last_removed)) {
                self.changes.change(&Frame::Remove { path: old.path.clone() })?;
                self.last_removed = Some(old.path);
            }
        }
        Ok(())
    }

    fn compare_blocks(&mut self, file: &File, entry: &Entry, bytes_after: u64) -> Result<(), Error> {
        let count = entry.size.div_ceil(BLOCK_BYTES);
        let mut from = 0;
        while from < count {
            let found = content::next_data_block(file, from).at("find the data of", &entry.path)?;
            let Some(number) = found.filter(|number| *number < count) else { break };
            from = number + 1;
            self.clear_blocks_before(number)?;
            let length = BLOCK_BYTES.min(entry.size - number * BLOCK_BYTES);
            let data = &mut self.block[..length as usize];
            crate::read_padded(file, number * BLOCK_BYTES, data).at("read", &entry.path)?;

            if !content::is_zero(data) {
                let hash = hash(data);
                self.next.add_hash(number, hash)?;
                if self.previous.hash_if(|old| old == number)? != Some((number, hash)) {
                    self.changes.change(&Frame::Block { number, data: Cow::Borrowed(data) })?;
                    self.totals.sent_bytes += length;
                }
            }

            self.totals.read_bytes += length;
            self.totals.bytes = bytes_after.min(self.totals.bytes + length);
            self.changes.progress(&self.totals);
        }

        Ok(())
    }

    /// Reports the blocks before `end` that had data and have none now.
    fn clear_blocks_before(&mut self, end: u64) -> Result<(), Error> {
        while let Some((number, _)) = self.previous.hash_if(|number| number < end)? {
            self.changes.change(&Frame::Block { number, data: Cow::Borrowed(&[]) })?;
        }
        Ok(())
    }
}

fn hash(data: &[u8]) -> BlockHash {
    let full = blake3::hash(data);
    std::array::from_fn(|position| full.as_bytes()[position])
}
