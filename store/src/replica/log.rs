//! The part of the log that Raft reads: the recent entries, in memory. A follower that needs older entries gets a
//! snapshot. The write-ahead log on disk is read only at startup.

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// Raft's storage. The replica changes it only after the same change is durable.
#[derive(Debug, Default)]
pub struct Log {
    hard: HardState,
    conf: ConfState,
    entries: VecDeque<Entry>,
    /// Index and term of the entry that precedes `entries`.
    start: (u64, u64),
    bytes: u64,
    /// The newest snapshot on disk, for followers.
    snapshot: Option<Snapshot>,
    /// Whether Raft requested a snapshot for a follower and no suitable one was available.
    snapshot_wanted: Cell<bool>,
}

/// Bytes of an entry's data and context.
pub(super) fn content(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64
}

/// An entry's memory usage in bytes, including overhead.
fn memory_bytes(entry: &Entry) -> u64 {
    content(entry) + size_of::<Entry>() as u64
}

impl Log {
    /// A log that begins after the entry `start` = (index, term), with the configuration as of that entry.
    #[must_use]
    pub fn new(start: (u64, u64), hard: HardState, conf: ConfState, entries: VecDeque<Entry>) -> Self {
        let bytes = entries.iter().map(memory_bytes).sum();
        Self { hard, conf, entries, start, bytes, snapshot: None, snapshot_wanted: Cell::new(false) }
    }

    /// The index of the last entry.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.start.0 + self.entries.len() as u64
    }

    /// Bytes of data and context in all entries.
    #[must_use]
    pub fn content_bytes(&self) -> u64 {
        self.entries.iter().map(content).sum()
    }

    /// The term of the entry at `index`. It is known for the entries in memory and for the entry just before them.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.start.0 {
            return Some(self.start.1);
        }
        let offset = usize::try_from(index.checked_sub(self.start.0 + 1)?).ok()?;
        self.entries.get(offset).map(|entry| entry.term)
    }

    /// Appends entries. Existing entries at or after the index of the first new entry are removed.
    pub fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        // Raft never replaces committed entries, and all entries up to `start` are committed.
        let keep = usize::try_from(first.index.saturating_sub(self.start.0 + 1)).unwrap_or(usize::MAX);
        for replaced in self.entries.drain(keep.min(self.entries.len())..) {
            self.bytes -= memory_bytes(&replaced);
        }
        self.bytes += entries.iter().map(memory_bytes).sum::<u64>();
        self.entries.extend(entries);
    }

    /// Sets Raft's hard state: term, vote and commit index.
    pub fn set_hard_state(&mut self, hard: &HardState) {
        self.hard.clone_from(hard);
    }

    /// Resets the log to start after an installed snapshot.
    pub fn install(&mut self, snapshot: Snapshot) {
        let metadata = snapshot.get_metadata();
        self.start = (metadata.index, metadata.term);
        self.conf = metadata.get_conf_state().clone();
        self.entries.clear();
        self.bytes = 0;
        self.snapshot = Some(snapshot);
    }

    /// Removes the oldest entries until at most `keep_bytes` are left, but removes no entry with an index above
    /// `limit`.
    pub fn trim(&mut self, limit: u64, keep_bytes: u64) {
        while self.bytes > keep_bytes && self.start.0 < limit {
            let Some(entry) = self.entries.pop_front() else { return };
            self.bytes -= memory_bytes(&entry);
            self.start = (entry.index, entry.term);
        }
    }

    /// Sets the snapshot to send to lagging followers.
    pub fn offer(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
        self.snapshot_wanted.set(false);
    }

    /// Whether Raft requested a snapshot for a follower and no suitable one was available.
    #[must_use]
    pub fn snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.get()
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard.clone(), conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.start.0 {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }

        let offset = |index: u64| usize::try_from(index - self.start.0 - 1).unwrap_or(usize::MAX);
        let limit = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let mut entries = Vec::new();
        for entry in self.entries.range(offset(low)..offset(high)) {
            size += memory_bytes(entry);
            if size > limit && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }

        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.term_of(index) {
            Some(term) => Ok(term),
            None if index < self.start.0 => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // The entries in memory must be contiguous with the snapshot, or the receiver would have a gap. The snapshot
        // must also list the receiver as a member, or the receiver ignores it.
        let fits = |snapshot: &&Snapshot| {
            let metadata = snapshot.get_metadata();
            let conf = metadata.get_conf_state();
            metadata.index >= request_index.max(self.start.0)
                && conf.voters.iter().chain(&conf.learners).chain(&conf.voters_outgoing).any(|id| *id == to)
        };
        if let Some(snapshot) = self.snapshot.as_ref().filter(fits) {
            return Ok(snapshot.clone());
        }

        self.snapshot_wanted.set(true);
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::SnapshotMetadata;

    fn entry(term: u64, index: u64) -> Entry {
        Entry { term, index, data: vec![0; 100], ..Entry::default() }
    }

    fn log() -> Log {
        let entries = (6..=10).map(|index| entry(2, index)).collect();
        Log::new((5, 1), HardState::default(), ConfState::default(), entries)
    }

    fn indexes(log: &Log, low: u64, high: u64, max: u64) -> Result<Vec<u64>, raft::Error> {
        Ok(log.entries(low, high, max, GetEntriesContext::empty(false))?.iter().map(|entry| entry.index).collect())
    }

    #[test]
    fn returns_stored_entries_and_reports_missing_ones() {
        let log = log();
        assert_eq!(indexes(&log, 6, 11, u64::MAX), Ok(vec![6, 7, 8, 9, 10]));
        assert_eq!(indexes(&log, 7, 9, u64::MAX), Ok(vec![7, 8]));
        assert_eq!(indexes(&log, 7, 11, 0), Ok(vec![7]), "one is always given");
        assert_eq!(indexes(&log, 5, 7, 0), Err(StorageError::Compacted.into()));
        assert_eq!(indexes(&log, 6, 12, 0), Err(StorageError::Unavailable.into()));
        assert_eq!((log.term(5), log.term(6)), (Ok(1), Ok(2)));
        assert_eq!(log.term(4), Err(StorageError::Compacted.into()));
        assert_eq!(log.term(11), Err(StorageError::Unavailable.into()));
    }

    #[test]
    fn a_new_term_overwrites_the_log_tail() {
        let mut log = log();
        log.append(vec![entry(3, 9)]);
        assert_eq!((log.last(), log.term(9)), (9, Ok(3)));
        assert_eq!(log.bytes, log.entries.iter().map(memory_bytes).sum::<u64>());
    }

    #[test]
    fn trims_to_the_limit_and_not_beyond() {
        let mut log = log();
        log.trim(8, 0);
        assert_eq!((log.first_index(), log.term(8), log.last()), (Ok(9), Ok(2), 10));
        log.trim(10, u64::MAX);
        assert_eq!(log.first_index(), Ok(9), "it fits");
    }

    #[test]
    fn sends_only_a_snapshot_that_helps_the_receiver() {
        let mut log = log();
        let snapshot = |index| Snapshot {
            metadata: Some(SnapshotMetadata { index, term: 1, conf_state: Some((vec![1, 2], vec![3]).into()) }),
            ..Snapshot::default()
        };
        assert!(log.snapshot(0, 2).is_err() && log.snapshot_wanted());

        log.offer(snapshot(4));
        assert!(log.snapshot(0, 2).is_err(), "it leaves a gap");
        log.offer(snapshot(7));
        assert!(!log.snapshot_wanted() && log.snapshot(0, 2).is_ok() && log.snapshot(7, 3).is_ok());
        assert!(log.snapshot(8, 2).is_err(), "older than asked for");
        assert!(log.snapshot(0, 4).is_err(), "the receiver is not in it");
    }
}
