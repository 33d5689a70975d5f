//! Rebuilds Raft's log from the records of the write-ahead log, and decides whether damaged records can be skipped.
//! No I/O.
//!
//! Every record repeats Raft's term and vote, so a damaged record matters only for its entries. The first entry after
//! the damage decides. If it continues the log in the same term, no entry was lost. Otherwise the log restarts with that
//! entry, and a snapshot must cover everything before it. If no entry follows, the loss is unknown.

use super::format::Record;
use super::unloaded::{RecordPlace, UnloadedEntries};
use super::{SNAPSHOTS, SnapshotMarker, State, WalError};
use raft::eraftpb::Entry;
use std::collections::VecDeque;
use std::path::PathBuf;

/// The content of a log.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    /// The state in the last record.
    pub state: State,
    /// The known snapshots, oldest first.
    pub markers: Vec<SnapshotMarker>,
    /// The entries after `start`, without a gap.
    pub entries: VecDeque<Entry>,
    /// The index before the first entry; 0 if the log has all entries.
    pub start: u64,
    /// The torn record that was removed, if there was one.
    pub repair: Option<Repair>,
    /// The damage that was skipped without a loss. It is still on the disk.
    pub skipped: Vec<WalError>,
    /// Those of the `entries` that lack their data.
    pub unloaded: UnloadedEntries,
}

/// A torn record at the end of the log, which was removed after a crash. It contained nothing acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The segment.
    pub file: PathBuf,
    /// The offset at which the torn record began.
    pub offset: u64,
}

/// Replays the records in order.
#[derive(Debug, Default)]
pub(super) struct Replay {
    log: RecoveredLog,
    has_start: bool,
    /// The index of the last snapshot from the leader. No entry up to it can be replaced.
    installed: u64,
    pub last_index: u64,
    /// The position in `log.skipped` of the first damage that no entry has followed yet.
    undecided: Option<usize>,
    /// The position in `log.skipped` of the damage after which the log has restarted.
    restarted_after: Option<usize>,
}

impl Replay {
    /// Notes that records may be missing here.
    pub fn add_damage(&mut self, damage: WalError) {
        self.undecided.get_or_insert(self.log.skipped.len());
        self.log.skipped.push(damage);
    }

    /// Whether entries are missing before this record, although no damage was seen.
    pub fn lacks_entries_before(&self, record: &Record) -> bool {
        let is_installed = record.markers.iter().any(|marker| marker.installed);
        let skips = record.entries.first().is_some_and(|entry| entry.index > self.last_index + 1);

        self.has_start && self.undecided.is_none() && skips && !is_installed
    }

    /// Adds the next record.
    ///
    /// # Errors
    /// When the record is inconsistent with the preceding ones.
    pub fn add_record(&mut self, record: Record, place: &RecordPlace) -> Result<(), String> {
        self.log.unloaded.note_record(&record.entries, place);
        self.log.state = record.state;
        for marker in record.markers {
            if marker.installed {
                self.log.markers.clear();
                self.log.entries.clear();
                (self.log.start, self.has_start) = (marker.index, true);
                (self.installed, self.last_index) = (marker.index, marker.index);
                self.undecided = None;
            }
            if !self.log.markers.iter().any(|known| known.index == marker.index) {
                self.log.markers.push(marker);
            }
        }

        let surplus = self.log.markers.len().saturating_sub(SNAPSHOTS);
        self.log.markers.drain(..surplus);
        for entry in record.entries {
            self.add_entry(entry)?;
        }
        Ok(())
    }

    /// Keeps only the last `max_bytes` of the committed entries' data in memory.
    pub fn unload(&mut self, max_bytes: usize) {
        let RecoveredLog { unloaded, entries, state, .. } = &mut self.log;
        unloaded.unload(entries, state.hard.commit, max_bytes);
    }

    fn add_entry(&mut self, entry: Entry) -> Result<(), String> {
        if let Some(damage) = self.undecided.take()
            && !self.is_continued_by(&entry)
        {
            self.log.entries.clear();
            self.has_start = false;
            self.restarted_after = Some(damage);
        }

        if !self.has_start {
            // The log is new, or its older segments were removed.
            (self.log.start, self.has_start) = (entry.index.saturating_sub(1), true);
        }

        let next = self.log.start + self.log.entries.len() as u64 + 1;
        if entry.index > next {
            return Err(format!("it appends entry {} to a log that ends with {}", entry.index, next - 1));
        }

        if entry.index <= self.installed {
            return Err(format!(
                "it replaces entry {}, which a snapshot up to {} contains",
                entry.index, self.installed
            ));
        }

        if entry.index <= self.log.start {
            // The segment with the replaced entry was already removed.
            (self.log.start, self.last_index) = (entry.index - 1, entry.index - 1);
            self.log.entries.clear();
        }

        // Entries of a new leader replace uncommitted entries of the old one.
        let keep = usize::try_from(entry.index - self.log.start - 1).unwrap_or(usize::MAX);
        self.log.entries.truncate(keep);
        self.last_index = entry.index;
        self.log.entries.push_back(entry);
        Ok(())
    }

    /// One leader creates all entries of a term, so two neighbours with the same term belong to the same log.
    fn is_continued_by(&self, entry: &Entry) -> bool {
        let position = entry.index.checked_sub(self.log.start + 2).and_then(|position| usize::try_from(position).ok());

        position.and_then(|position| self.log.entries.get(position)).is_some_and(|before| before.term == entry.term)
    }

    /// The log. `missing_start` is the error for a log whose first segments are gone, but were still needed.
    ///
    /// # Errors
    /// When entries may have been lost.
    pub fn finish(mut self, missing_start: Option<WalError>) -> Result<RecoveredLog, WalError> {
        if let Some(damage) = self.undecided {
            return Err(self.log.skipped.swap_remove(damage));
        }
        if self.log.markers.iter().any(|marker| marker.index >= self.log.start) {
            return Ok(self.log);
        }

        let damage = self.restarted_after.map(|damage| self.log.skipped.swap_remove(damage));
        damage.or(missing_start).map_or(Ok(self.log), Err)
    }
}
