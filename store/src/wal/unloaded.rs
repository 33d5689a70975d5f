//! Keeps a long log out of memory at startup. Recovery drops the data of the older committed entries, and the replica
//! reads each one again when it applies it. So a member needs no more memory to start than it has needed to run.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::Path;

use raft::eraftpb::{Entry, EntryType};

use super::format::{self, Header};
use super::{WalError, segment_name};
use crate::disk::Disk;

/// The position of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordPlace {
    pub segment: Header,
    pub offsets: Range<u64>,
}

/// The entries of a recovered log whose data is only on the disk.
#[derive(Debug, Default)]
pub struct UnloadedEntries {
    /// The record of each entry, by index.
    places: BTreeMap<u64, RecordPlace>,
    last_index: Option<u64>,
    /// The entries of the last record that was read which have not been asked for yet.
    read_ahead: BTreeMap<u64, Vec<u8>>,
}

impl UnloadedEntries {
    /// The entries up to this index lack their data. They are all committed.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.last_index
    }

    pub(super) fn note_record(&mut self, entries: &[Entry], place: &RecordPlace) {
        self.places.extend(entries.iter().map(|entry| (entry.index, place.clone())));
    }

    /// Drops the data of the committed entries that precede the last `max_bytes`. Raft itself reads changes of the
    /// configuration, so those keep theirs.
    pub(super) fn unload(&mut self, entries: &mut VecDeque<Entry>, commit: u64, max_bytes: usize) {
        let mut bytes = 0;
        for entry in entries.iter_mut().rev() {
            bytes += entry.data.len();
            if bytes > max_bytes && entry.index <= commit && entry.get_entry_type() == EntryType::EntryNormal {
                entry.data = Vec::new();
                self.last_index = self.last_index.max(Some(entry.index));
            }
        }
    }

    /// Gives an entry its data again, if it lacks it. Returns the number of bytes that it got.
    ///
    /// # Errors
    /// When its record cannot be read, or has changed since the recovery.
    pub fn load(&mut self, entry: &mut Entry, disk: &dyn Disk, dir: &Path) -> Result<usize, WalError> {
        if self.last_index.is_none_or(|last_index| entry.index > last_index) {
            return Ok(0);
        }
        let Some(place) = self.places.get(&entry.index) else { return Ok(0) };

        if !self.read_ahead.contains_key(&entry.index) {
            // A later record may have replaced some entries of this one.
            let current = read(disk, dir, place)?.into_iter().filter(|own| self.places.get(&own.index) == Some(place));
            self.read_ahead = current.map(|own| (own.index, own.data)).collect();
        }

        entry.data = self.read_ahead.remove(&entry.index).ok_or_else(|| changed(dir, place))?;
        Ok(entry.data.len())
    }
}

fn read(disk: &dyn Disk, dir: &Path, place: &RecordPlace) -> Result<Vec<Entry>, WalError> {
    let RecordPlace { segment, offsets } = place;
    let mut bytes = vec![0; usize::try_from(offsets.end - offsets.start).unwrap_or_default()];
    disk.open_to_read(&dir.join(segment_name(segment.sequence)))?.read_at(offsets.start, &mut bytes)?;

    let payload = format::first_record(&bytes, segment.nonce, offsets.start);
    let record = payload.and_then(|(payload, _)| format::decode_record(payload));
    record.map(|record| record.entries).ok_or_else(|| changed(dir, place))
}

fn changed(dir: &Path, place: &RecordPlace) -> WalError {
    WalError::Damaged {
        file: dir.join(segment_name(place.segment.sequence)),
        offset: place.offsets.start,
        what: "a record has changed since it was checked".to_owned(),
    }
}
