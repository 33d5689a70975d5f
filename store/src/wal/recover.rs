//! Reads the write-ahead log at startup. The log consists of numbered files, the *segments*, which are preallocated
//! with zeros. Each write adds one *record* with a checksum. Besides Raft entries, a record can hold *markers*, which
//! state that a snapshot is durable. The *spare* is a segment file that is preallocated before it is needed.
//!
//! A crash can leave the last record half written, or *torn*. Recovery removes that record. An invalid record anywhere
//! else means that the log is corrupt, and recovery fails.

use super::format::{self, FIRST_RECORD, Header, HeaderError, Record, VERSION};
use super::{
    Identity, Options, SNAPSHOTS, SealedSegment, SnapshotMarker, State, Wal, WalError, segment_name, segment_sequence,
};
use crate::disk::{Disk, DiskError, DiskFile, read_all, read_into};
use raft::eraftpb::Entry;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    pub(super) log: RecoveredLog,
    has_start: bool,
    /// The index of the last snapshot from the leader. No entry up to it can be replaced.
    installed: u64,
    pub(super) last_index: u64,
}

impl Replay {
    /// Adds the next record.
    ///
    /// # Errors
    /// When the record is inconsistent with the preceding ones.
    pub(super) fn add_record(&mut self, record: Record) -> Result<(), String> {
        self.log.state = record.state;
        for marker in record.markers {
            if marker.installed {
                self.log.markers.clear();
                self.log.entries.clear();
                (self.log.start, self.has_start) = (marker.index, true);
                (self.installed, self.last_index) = (marker.index, marker.index);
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

    fn add_entry(&mut self, entry: Entry) -> Result<(), String> {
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
}

/// The records of a segment, and where they end.
struct ScannedSegment {
    header: Header,
    records: Vec<Record>,
    /// The offset after the last valid record.
    end: u64,
    /// Whether non-zero bytes follow the last valid record.
    torn: bool,
    len: u64,
}

/// The numbers of the segments in a directory, in order. A gap in the numbers is an error.
pub(super) fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, WalError> {
    let found: Vec<u64> = disk.list(dir)?.iter().filter_map(|name| segment_sequence(name)).collect();
    for pair in found.windows(2) {
        if let [before, after] = pair
            && before + 1 != *after
        {
            return Err(WalError::Missing {
                file: dir.join(segment_name(before + 1)),
                before: segment_name(*before),
                after: segment_name(*after),
            });
        }
    }

    Ok(found)
}

/// Whether a directory has a log. Creates the directory if it does not exist. A single first segment without records,
/// which a crash can leave, does not count as a log.
fn is_initialized(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
    disk.create_dir(dir)?;
    let mut sequences: Vec<u64> = disk.list(dir)?.iter().filter_map(|name| segment_sequence(name)).collect();
    match (sequences.pop(), sequences.is_empty()) {
        (None, _) => Ok(false),
        (Some(1), true) => {
            let path = dir.join(segment_name(1));
            let bytes = read_all(&*disk.open(&path)?, &path)?;
            // An unreadable segment counts as a log. Opening it reports the problem.
            Ok(scan(&path, &bytes, true).map_or(true, |found| found.is_some_and(|scanned| !scanned.records.is_empty())))
        }
        (Some(_), _) => Ok(true),
    }
}

/// Reads a segment; `None` if a crash interrupted its creation. `last` says whether this is the log's last segment. In
/// any other segment, a torn record is an error.
fn scan(path: &Path, bytes: &[u8], last: bool) -> Result<Option<ScannedSegment>, WalError> {
    let damaged = |offset, what: String| WalError::Damaged { file: path.to_owned(), offset, what };
    let header = match Header::decode(bytes) {
        Ok(header) => header,
        Err(HeaderError::Version(found)) => {
            return Err(WalError::Version { file: path.to_owned(), found, known: VERSION });
        }
        Err(HeaderError::Damaged) => {
            let first_record = usize::try_from(FIRST_RECORD).unwrap_or(usize::MAX);
            let empty = is_zero_from(bytes, first_record);
            if last && empty {
                // A crash interrupted the creation of the segment, which has no records yet.
                return Ok(None);
            }
            return Err(damaged(0, "the header's checksum is wrong".to_owned()));
        }
    };
    let mut scanned =
        ScannedSegment { header, records: Vec::new(), end: FIRST_RECORD, torn: false, len: bytes.len() as u64 };

    while let Some((payload, next)) = format::record_at(bytes, header.nonce, scanned.end) {
        let record = format::decode_record(payload)
            .ok_or_else(|| damaged(scanned.end, "a record with a right checksum has a wrong form".to_owned()))?;
        scanned.records.push(record);
        scanned.end = next;
    }

    let end = usize::try_from(scanned.end).unwrap_or(usize::MAX);
    scanned.torn = !is_zero_from(bytes, end);
    if scanned.torn {
        if let Some(next) = format::next_valid_record(bytes, header.nonce, scanned.end) {
            return Err(damaged(
                scanned.end,
                format!("a record's checksum is wrong, and a valid record follows at {next}"),
            ));
        }

        if !last {
            return Err(damaged(
                scanned.end,
                "a record's checksum is wrong, and the log goes on in another file".to_owned(),
            ));
        }
    }

    Ok(Some(scanned))
}

impl Wal {
    /// Whether `dir` has a log. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn is_initialized(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
        is_initialized(disk, dir)
    }

    /// Opens the log in `dir`, removes a torn record at its end, and continues after the last valid record.
    ///
    /// # Errors
    /// When disk I/O fails, or when the log is corrupt, has a gap or has an unsupported format version. In the last
    /// three cases, no records are removed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> Result<(Self, RecoveredLog), WalError> {
        let mut sequences = segments(&*disk, dir)?;
        let mut replay = Replay::default();
        let mut sealed = VecDeque::new();
        let mut current: Option<(ScannedSegment, Box<dyn DiskFile>)> = None;
        let last = sequences.last().copied();
        let mut unfinished = None;
        let mut bytes = Vec::new();

        for sequence in sequences.drain(..) {
            let path = dir.join(segment_name(sequence));
            let file = disk.open(&path)?;
            read_into(&*file, &path, &mut bytes)?;
            let Some(mut scanned) = scan(&path, &bytes, Some(sequence) == last)? else {
                unfinished = Some(path);
                break;
            };

            check_header(&path, &scanned.header, sequence, current.as_ref().map(|(before, _)| before.header.identity))?;
            if let Some((before, _)) = current.take() {
                sealed.push_back(SealedSegment { sequence: before.header.sequence, last_index: replay.last_index });
            }

            for record in std::mem::take(&mut scanned.records) {
                replay.add_record(record).map_err(|what| WalError::Damaged {
                    file: path.clone(),
                    offset: scanned.end,
                    what,
                })?;
            }
            current = Some((scanned, file));
        }

        if let Some(path) = unfinished {
            disk.remove(&path)?;
            disk.sync_dir(dir)?;
        }

        let Some((scanned, file)) = current else {
            // A crash interrupted the creation of the first segment, so there never was a log.
            return Err(WalError::Damaged {
                file: dir.join(segment_name(1)),
                offset: 0,
                what: "the log was never begun; empty the directory and start again".to_owned(),
            });
        };

        let mut log = replay.log;
        if scanned.torn {
            let path = dir.join(segment_name(scanned.header.sequence));
            erase(&*file, scanned.end, scanned.len)?;
            log.repair = Some(Repair { file: path, offset: scanned.end });
        }

        let mut wal = Self {
            disk,
            dir: dir.to_owned(),
            identity: scanned.header.identity,
            options,
            state: log.state.clone(),
            markers: log.markers.clone(),
            sealed,
            file,
            header: scanned.header,
            len: scanned.len,
            offset: scanned.end,
            last_index: replay.last_index,
            buffer: Vec::new(),
            spare: None,
            failed: false,
            #[cfg(feature = "injected-bugs")]
            skips_sync: false,
        };
        wal.prepare_spare();
        Ok((wal, log))
    }
}

/// Rejects a segment that was copied from another log or renamed.
fn check_header(path: &Path, header: &Header, sequence: u64, before: Option<Identity>) -> Result<(), WalError> {
    let what = if header.sequence != sequence {
        format!("its header says that it is segment {:016x}", header.sequence)
    } else if before.is_some_and(|before| before != header.identity) {
        "it belongs to another cluster or member than the segment before it".to_owned()
    } else {
        return Ok(());
    };
    Err(WalError::Damaged { file: path.to_owned(), offset: 0, what })
}

/// Durably overwrites a torn record with zeros. Otherwise a shorter new record would leave some of its bytes behind,
/// and they would look like corruption.
fn erase(file: &dyn DiskFile, from: u64, len: u64) -> Result<(), DiskError> {
    let mut offset = from;
    let zeros = vec![0; 1 << 20];
    while offset < len {
        let chunk = usize::try_from(len - offset).unwrap_or(zeros.len()).min(zeros.len());
        file.write_at(offset, &zeros[..chunk])?;
        offset += chunk as u64;
    }
    file.sync()
}

/// The cluster and member ids of the log in `dir`, from the header of its first segment; `None` if there is no segment
/// or that header is corrupt.
///
/// # Errors
/// When disk I/O fails, or when the log has a gap or an unsupported format version.
pub fn identity(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, WalError> {
    let Some(first) = segments(disk, dir)?.first().copied() else { return Ok(None) };
    let path = dir.join(segment_name(first));
    let mut bytes = vec![0; usize::try_from(FIRST_RECORD).unwrap_or(usize::MAX)];
    disk.open(&path)?.read_at(0, &mut bytes)?;
    match Header::decode(&bytes) {
        Ok(header) => Ok(Some(header.identity)),
        Err(HeaderError::Version(found)) => Err(WalError::Version { file: path, found, known: VERSION }),
        Err(HeaderError::Damaged) => Ok(None),
    }
}

pub(super) fn scan_for_dump(path: &Path, bytes: &[u8]) -> Result<Vec<Record>, WalError> {
    Ok(scan(path, bytes, true)?.map(|scanned| scanned.records).unwrap_or_default())
}

/// Whether only zeros follow from `start` on. Most of a segment can be unused, so this compares whole pages.
fn is_zero_from(bytes: &[u8], start: usize) -> bool {
    static PAGE: [u8; 4096] = [0; 4096];
    bytes.get(start..).unwrap_or_default().chunks(PAGE.len()).all(|chunk| PAGE.starts_with(chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_byte_among_zeros_is_found_in_whole_and_partial_pages() {
        for at in [0, 4095, 4096, 9999] {
            let mut bytes = vec![0; 10_000];
            bytes[at] = 1;
            assert_eq!([0, at, at + 1, 10_001].map(|start| is_zero_from(&bytes, start)), [false, false, true, true]);
        }
    }
}
