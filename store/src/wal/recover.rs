//! Opens the write-ahead log at startup. `scan` splits each segment into records, and `replay` puts them together.
//!
//! A crash can leave the last record half written (*torn*), or the last segment without a header. Recovery removes
//! both, unless the end mark shows that they held acknowledged writes.

use super::end_mark::{self, EndMark};
use super::format::{FIRST_RECORD, Header, HeaderError, VERSION};
use super::replay::{RecoveredLog, Repair, Replay};
use super::scan::{Piece, ScannedSegment, scan};
use super::unloaded::RecordPlace;
use super::{Identity, Options, SealedSegment, Wal, WalError, segment_name, segment_sequence};
use crate::disk::{Disk, DiskError, DiskFile, read_all, read_into};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The numbers of the segments in a directory, in order.
pub(super) fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, DiskError> {
    Ok(disk.list(dir)?.iter().filter_map(|name| segment_sequence(name)).collect())
}

/// The segments that have been read so far.
#[derive(Default)]
struct Recovery {
    replay: Replay,
    sealed: VecDeque<SealedSegment>,
    /// The numbers of the segments of which nothing could be read.
    unreadable: Vec<u64>,
    /// The newest readable segment.
    current: Option<ScannedSegment>,
    /// A last segment without a header or records.
    unfinished: Option<PathBuf>,
}

impl Recovery {
    fn read(disk: &dyn Disk, dir: &Path, sequences: &[u64], recovered_bytes: usize) -> Result<Self, WalError> {
        let mut recovery = Self::default();
        let mut bytes = Vec::new();
        let mut expected = None;

        for &sequence in sequences {
            if let Some(missing) = expected.filter(|expected| *expected != sequence) {
                recovery.replay.add_damage(WalError::Missing { file: dir.join(segment_name(missing)) });
            }
            expected = Some(sequence + 1);

            let path = dir.join(segment_name(sequence));
            let is_last = sequences.last() == Some(&sequence);
            let read = disk.open_to_read(&path).and_then(|file| read_into(&*file, &path, &mut bytes));

            match read.map_err(WalError::from).and_then(|()| scan(&path, &bytes, is_last)) {
                Ok(Some(scanned)) => recovery.add_segment(dir, sequence, scanned)?,
                Ok(None) => recovery.unfinished = Some(path),
                Err(error @ WalError::Damaged { .. }) => recovery.add_unreadable(sequence, error),
                Err(WalError::Disk(error)) if error.is_disk_failure() => {
                    recovery.add_unreadable(sequence, error.into());
                }
                Err(error) => return Err(error),
            }
            recovery.replay.unload(recovered_bytes);
        }

        Ok(recovery)
    }

    fn add_unreadable(&mut self, sequence: u64, damage: WalError) {
        self.unreadable.push(sequence);
        self.replay.add_damage(damage);
    }

    fn add_segment(&mut self, dir: &Path, sequence: u64, mut scanned: ScannedSegment) -> Result<(), WalError> {
        let path = dir.join(segment_name(sequence));
        check_header(&path, &scanned.header, sequence, self.current.as_ref().map(|before| before.header.identity))?;
        if let Some(ScannedSegment { header, end, .. }) = self.current.take() {
            self.sealed.push_back(SealedSegment { header, end, last_index: self.replay.last_index });
        }

        for piece in std::mem::take(&mut scanned.pieces) {
            let (record, place) = match piece {
                Piece::Record(record, offsets) => (record, RecordPlace { segment: scanned.header, offsets }),
                Piece::Damage(damage) => {
                    self.replay.add_damage(damage);
                    continue;
                }
            };

            // A sealed segment that has lost its last records looks intact by itself.
            if let Some(before) = self.sealed.back()
                && self.replay.lacks_entries_before(&record)
            {
                let file = dir.join(segment_name(before.header.sequence));
                let what = "it ends before the entries of the next file begin".to_owned();
                self.replay.add_damage(WalError::Damaged { file, offset: before.end, what });
            }

            let added = self.replay.add_record(record, &place);
            added.map_err(|what| WalError::Damaged { file: path.clone(), offset: scanned.end, what })?;
        }

        self.current = Some(scanned);
        Ok(())
    }
}

impl Wal {
    /// Whether `dir` has a log, or had one that is lost. Creates the directory if it does not exist. A single first
    /// segment without records, which a crash can leave, does not count as a log.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn is_initialized(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
        disk.create_dir(dir)?;
        if EndMark::read(disk, dir).is_some() {
            return Ok(true);
        }

        match segments(disk, dir)?[..] {
            [] => Ok(false),
            [1] => {
                let path = dir.join(segment_name(1));
                let bytes = read_all(&*disk.open_to_read(&path)?, &path)?;

                // A damaged segment counts as a log. Opening it reports the problem.
                let scanned = scan(&path, &bytes, true);
                Ok(scanned.map_or(true, |scanned| scanned.is_some_and(|scanned| !scanned.pieces.is_empty())))
            }
            _ => Ok(true),
        }
    }

    /// Opens the log in `dir`, removes a torn record at its end, and continues after the last valid record.
    ///
    /// # Errors
    /// When disk I/O fails, or when the log has lost entries or has an unsupported format version. In the last two
    /// cases, no records are removed.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> Result<(Self, RecoveredLog), WalError> {
        // The mark is read first, because `verify` reads a log that may be growing.
        let mark = EndMark::read(&*disk, dir);
        let sequences = segments(&*disk, dir)?;
        let Recovery { replay, sealed, unreadable, current, unfinished } =
            Recovery::read(&*disk, dir, &sequences, options.recovered_bytes)?;

        let last_index = replay.last_index;
        let removed = sequences.first().filter(|first| **first > 1).map(|first| dir.join(segment_name(first - 1)));
        let log = replay.finish(removed.map(|file| WalError::Missing { file }));
        let is_complete = |mark: &EndMark| current.as_ref().is_some_and(|last| !mark.is_beyond(&last.header, last.end));
        let mut log = match mark {
            Some(mark) if !is_complete(&mark) => return Err(lost_end(dir, &mark, &sequences, current.as_ref())),
            _ => log?,
        };

        let Some(scanned) = current else {
            let file = unfinished.unwrap_or_else(|| dir.join(segment_name(1)));
            return Err(WalError::Damaged { file, offset: 0, what: "the log has no records".to_owned() });
        };
        if let Some(path) = unfinished {
            disk.remove(&path)?;
            disk.sync_dir(dir)?;
        }

        let path = dir.join(segment_name(scanned.header.sequence));
        let file = disk.open(&path)?;
        if scanned.torn {
            erase(&*file, scanned.end, scanned.len)?;
            log.repair = Some(Repair { file: path, offset: scanned.end });
        }

        let mut wal = Self {
            end_mark: end_mark::open_for_writing(&*disk, dir)?,
            is_end_mark_synced: false,
            disk,
            dir: dir.to_owned(),
            identity: scanned.header.identity,
            options,
            state: log.state.clone(),
            markers: log.markers.clone(),
            sealed,
            unreadable,
            file,
            header: scanned.header,
            len: scanned.len,
            offset: scanned.end,
            last_index,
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

/// The error for a log that ends before its mark. `last` is its newest readable segment.
fn lost_end(dir: &Path, mark: &EndMark, sequences: &[u64], last: Option<&ScannedSegment>) -> WalError {
    let file = dir.join(segment_name(mark.header.sequence));
    if !sequences.contains(&mark.header.sequence) {
        return WalError::Missing { file };
    }

    let offset = last.filter(|last| last.header == mark.header).map_or(0, |last| last.end);
    WalError::Damaged {
        file,
        offset,
        what: format!("it has lost the acknowledged writes up to offset {}", mark.offset),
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

/// The cluster and member ids of the log in `dir`, from the newest intact header, or else from the end mark.
///
/// # Errors
/// When disk I/O fails, or when the log has an unsupported format version.
pub fn identity(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, WalError> {
    for sequence in segments(disk, dir)?.into_iter().rev() {
        let path = dir.join(segment_name(sequence));
        let mut bytes = vec![0; usize::try_from(FIRST_RECORD).unwrap_or(usize::MAX)];
        disk.open_to_read(&path)?.read_at(0, &mut bytes)?;

        match Header::decode(&bytes) {
            Ok(header) => return Ok(Some(header.identity)),
            Err(HeaderError::Version(found)) => return Err(WalError::Version { file: path, found, known: VERSION }),
            Err(HeaderError::Damaged) => {}
        }
    }

    Ok(EndMark::read(disk, dir).map(|mark| mark.header.identity))
}
