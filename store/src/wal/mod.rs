//! The write-ahead log of Raft entries. It consists of numbered files, the *segments*, which contain *records*. Each
//! record holds the entries of one write and Raft's state, and needs one sync. It can also contain *markers*, each of
//! which states that a snapshot exists at some index. An *installed* snapshot is one that came from the leader.
//!
//! Every record is durable before the next one is written. So a crash can tear only the last record, and recovery at
//! startup removes that record. Any other invalid record is damage, and so is a log that ends before its *end mark*.
//! Recovery then fails, unless nothing is lost, for example because a snapshot contains the damaged entries.

mod check;
mod dump;
mod end_mark;
pub mod format;
mod recover;
mod replay;
mod scan;
mod unloaded;

pub use check::LogFile;
pub use dump::{DumpedRecord, dump};
pub use end_mark::END_MARK_FILE;
pub use format::{Identity, SnapshotMarker, State};
pub use recover::identity;
pub use replay::{RecoveredLog, Repair};
pub use unloaded::UnloadedEntries;

use crate::disk::{Disk, DiskError, DiskFile, remove_if_present};
use end_mark::EndMark;
use format::{FIRST_RECORD, Header};
use minipod_component_base::metrics::Histogram;
use raft::eraftpb::Entry;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

/// Why a log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A file is corrupt in a way that no crash can explain.
    #[error("{} is damaged at offset {offset}: {what}; nothing was changed", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The offset in the file, in bytes.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// A file has a format version that this binary does not know.
    #[error("{} has format version {found}, and this program reads version {known} only: use the program that wrote it", file.display())]
    Version {
        /// The file.
        file: PathBuf,
        /// Its version.
        found: u32,
        /// The version that this binary reads.
        known: u32,
    },
    /// A segment with acknowledged writes does not exist.
    #[error("{} is missing from the log; nothing was changed", file.display())]
    Missing {
        /// The file that should be there.
        file: PathBuf,
    },
    /// An earlier write has failed, so the log accepts no more writes.
    #[error("the log in {} failed before and is not written any more", dir.display())]
    Failed {
        /// The log's directory.
        dir: PathBuf,
    },
}

/// Write-ahead log options.
#[derive(Debug, Clone)]
pub struct Options {
    /// The length of a segment in bytes. A record that does not fit gets a longer segment.
    pub segment_len: u64,
    /// A random number from which the segments' nonces are derived.
    pub nonce_seed: u64,
    /// Whether a thread preallocates the next segment ahead of time.
    pub prepare_ahead: bool,
    /// Records the duration of every sync. With `None`, the log never reads the clock.
    pub sync_seconds: Option<Arc<Histogram>>,
    /// How much of the committed entries' data recovery keeps in memory. See [`UnloadedEntries`] for the rest.
    pub recovered_bytes: usize,
}

/// The default length of a segment, 32 MiB. Filling it takes a few seconds at full speed, which leaves time to
/// preallocate the next segment. It is also small enough that recovery at startup has little to read.
pub const SEGMENT_LEN: u64 = 32 << 20;

/// The first segment is small. Segments are preallocated with zeros, and on a slow disk a full-size segment would delay
/// the start of a new store by seconds.
const FIRST_SEGMENT_LEN: u64 = 2 << 20;

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_len: SEGMENT_LEN,
            nonce_seed: 0,
            prepare_ahead: false,
            sync_seconds: None,
            recovered_bytes: usize::MAX,
        }
    }
}

/// A closed segment, which receives no more writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SealedSegment {
    pub(crate) header: Header,
    /// The offset after its last record.
    pub(crate) end: u64,
    /// The highest index of an entry in this segment or an earlier one.
    pub(crate) last_index: u64,
}

/// The log, open for writing.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    options: Options,
    state: State,
    /// The snapshots from which the replica can recover at startup, oldest first.
    markers: Vec<SnapshotMarker>,
    sealed: VecDeque<SealedSegment>,
    /// The numbers of the segments that recovery could not read, and did not need.
    unreadable: Vec<u64>,
    file: Box<dyn DiskFile>,
    header: Header,
    len: u64,
    offset: u64,
    last_index: u64,
    buffer: Vec<u8>,
    /// The file of the [`EndMark`]; `None` if the disk was too full to create it.
    end_mark: Option<Box<dyn DiskFile>>,
    /// Whether the mark on the disk names the current segment.
    is_end_mark_synced: bool,
    /// Receives the result of the thread that preallocates the next segment (the *spare*); `None` without such a
    /// thread.
    spare: Option<mpsc::Receiver<Result<(), DiskError>>>,
    failed: bool,
    #[cfg(feature = "injected-bugs")]
    skips_sync: bool,
}

/// The log keeps two snapshots. If the newer snapshot is corrupt, the replica can recover from the older snapshot and
/// the entries after it.
const SNAPSHOTS: usize = 2;
const SPARE: &str = "spare.tmp";

/// The name of a segment.
#[must_use]
pub fn segment_name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

/// The sequence number in a segment's name.
#[must_use]
pub fn segment_sequence(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

impl Wal {
    /// Creates a log in an empty directory.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn create(disk: Arc<dyn Disk>, dir: &Path, identity: Identity, options: Options) -> Result<Self, WalError> {
        disk.create_dir(dir)?;
        let header = Header { identity, sequence: 1, nonce: options.nonce_seed.wrapping_add(1) };
        let len = options.segment_len.min(FIRST_SEGMENT_LEN);
        let file = new_segment(&*disk, dir, &header, len)?;
        let mut wal = Self {
            end_mark: end_mark::open_for_writing(&*disk, dir)?,
            is_end_mark_synced: false,
            disk,
            dir: dir.to_owned(),
            identity,
            len,
            options,
            state: State::default(),
            markers: Vec::new(),
            sealed: VecDeque::new(),
            unreadable: Vec::new(),
            file,
            header,
            offset: FIRST_RECORD,
            last_index: 0,
            buffer: Vec::new(),
            spare: None,
            failed: false,
            #[cfg(feature = "injected-bugs")]
            skips_sync: false,
        };
        wal.prepare_spare();
        Ok(wal)
    }

    /// The cluster and member that the log belongs to.
    #[must_use]
    pub const fn identity(&self) -> Identity {
        self.identity
    }

    /// Size of the segments on disk, in bytes. This is an estimate: every closed segment counts as `segment_len`, even
    /// if it is longer or shorter.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.sealed.len() as u64 * self.options.segment_len + self.len
    }

    /// See [`UnloadedEntries::load`].
    ///
    /// # Errors
    /// As there.
    pub fn load(&self, entry: &mut Entry, unloaded: &mut UnloadedEntries) -> Result<usize, WalError> {
        unloaded.load(entry, &*self.disk, &self.dir)
    }

    /// The state in the last record.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// The files that the next start needs, with what they must contain.
    #[must_use]
    pub fn files(&self) -> Vec<LogFile> {
        let sealed = self.sealed.iter().map(|segment| LogFile::segment(&self.dir, segment.header, segment.end, true));

        let mut files: Vec<LogFile> = sealed.collect();
        files.push(LogFile::segment(&self.dir, self.header, self.offset, false));
        if self.end_mark.is_some() {
            files.push(LogFile::end_mark(&self.dir));
        }

        files
    }

    /// Detects a file system that has become read-only, without writing to it.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn check_writable(&self) -> Result<(), WalError> {
        match self.disk.open(&self.dir.join(segment_name(self.header.sequence))) {
            Err(error) if error.is_disk_failure() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Appends one record and makes it durable. After this call the record survives any crash.
    ///
    /// # Errors
    /// When disk I/O fails. The log then accepts no more writes, because after a failed sync the kernel may have
    /// dropped any of the unwritten data.
    pub fn append(&mut self, state: &State, markers: &[SnapshotMarker], entries: &[Entry]) -> Result<(), WalError> {
        self.unless_failed(|wal| wal.try_append(state, markers, entries))
    }

    /// Calls `write`, unless an earlier write has failed. If `write` fails, the log rejects all later writes.
    fn unless_failed(&mut self, write: impl FnOnce(&mut Self) -> Result<(), WalError>) -> Result<(), WalError> {
        if self.failed {
            return Err(WalError::Failed { dir: self.dir.clone() });
        }
        let done = write(self);
        self.failed = done.is_err();
        done
    }

    /// Like [`Self::append`], but without a sync, so that a crash can lose the record. This is a deliberate bug that
    /// the simulation test must detect.
    ///
    /// # Errors
    /// As [`Self::append`].
    #[cfg(feature = "injected-bugs")]
    pub fn append_without_sync(
        &mut self,
        state: &State,
        markers: &[SnapshotMarker],
        entries: &[Entry],
    ) -> Result<(), WalError> {
        self.skips_sync = true;
        let done = self.append(state, markers, entries);
        self.skips_sync = false;
        done
    }

    fn try_append(&mut self, state: &State, markers: &[SnapshotMarker], entries: &[Entry]) -> Result<(), WalError> {
        let needed = format::record_len(markers.len(), entries);
        if self.offset + needed > self.len {
            self.rotate(needed)?;
        }

        self.write_record(state, markers, entries)?;
        self.state = state.clone();
        for marker in markers {
            if marker.installed {
                self.markers.clear();
                self.last_index = marker.index;
            }
            self.markers.push(*marker);
        }

        let surplus = self.markers.len().saturating_sub(SNAPSHOTS);
        self.markers.drain(..surplus);
        if let Some(entry) = entries.last() {
            self.last_index = entry.index;
        }
        Ok(())
    }

    fn write_record(&mut self, state: &State, markers: &[SnapshotMarker], entries: &[Entry]) -> Result<(), WalError> {
        format::encode_record(&mut self.buffer, self.header.nonce, self.offset, state, (markers, entries));
        self.file.write_at(self.offset, &self.buffer)?;
        #[cfg(feature = "injected-bugs")]
        if self.skips_sync {
            self.offset += self.buffer.len() as u64;
            return Ok(());
        }

        let started_at = self.options.sync_seconds.as_ref().map(|_| Instant::now());
        self.file.sync()?;
        if let (Some(seconds), Some(started_at)) = (&self.options.sync_seconds, started_at) {
            seconds.observe(started_at.elapsed());
        }

        self.offset += self.buffer.len() as u64;
        if let Some(end_mark) = &self.end_mark {
            end_mark.write_at(0, &EndMark { header: self.header, offset: self.offset }.encode())?;
            if !self.is_end_mark_synced {
                end_mark.sync()?;
                self.is_end_mark_synced = true;
            }
        }

        // Frees the memory after an unusually large batch.
        if self.buffer.capacity() > 8 << 20 {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Switches to a new segment with space for a record of `needed` bytes. The segment begins with a copy of the state
    /// and the markers, so that the older segments can be removed.
    fn rotate(&mut self, needed: u64) -> Result<(), WalError> {
        let sequence = self.header.sequence + 1;
        let header =
            Header { identity: self.identity, sequence, nonce: self.options.nonce_seed.wrapping_add(sequence) };
        let markers = std::mem::take(&mut self.markers);
        let len = self.options.segment_len.max(FIRST_RECORD + needed + format::record_len(markers.len(), &[]));

        // `take_spare` is called even if the spare segment is too short: it waits for the preallocating thread, which
        // must exit before the next such thread writes to the same file.
        let ready = self.take_spare() && len == self.options.segment_len;
        let file = if ready {
            let path = self.dir.join(segment_name(sequence));
            self.disk.rename(&self.dir.join(SPARE), &path)?;
            let file = self.disk.open(&path)?;
            finish_segment(&*self.disk, &self.dir, &*file, &header)?;
            file
        } else {
            new_segment(&*self.disk, &self.dir, &header, len)?
        };

        self.end_mark = end_mark::open_for_writing(&*self.disk, &self.dir)?;
        self.is_end_mark_synced = false;
        self.sealed.push_back(SealedSegment { header: self.header, end: self.offset, last_index: self.last_index });
        (self.file, self.header, self.len, self.offset) = (file, header, len, FIRST_RECORD);
        let state = self.state.clone();

        // The original marker of an installed snapshot has already taken effect. If the copy said "installed" too,
        // recovery would drop the entries between the two markers.
        let repeated: Vec<_> = markers.iter().map(|marker| SnapshotMarker { installed: false, ..*marker }).collect();
        self.write_record(&state, &repeated, &[])?;

        self.markers = markers;
        self.prepare_spare();
        Ok(())
    }

    /// Closes the current segment before it is full, so that it can be removed sooner, and switches to a new segment.
    /// Returns the highest entry index in the closed segments. The log removes these segments once its oldest snapshot
    /// includes that index.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn seal(&mut self) -> Result<u64, WalError> {
        self.unless_failed(|wal| wal.rotate(0))?;
        Ok(self.sealed.iter().map(|segment| segment.last_index).max().unwrap_or(0))
    }

    /// Records a snapshot that this member has written, and removes the segments that recovery no longer needs.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn mark_snapshot(&mut self, marker: SnapshotMarker) -> Result<(), WalError> {
        let state = self.state.clone();
        self.append(&state, &[marker], &[])?;
        self.remove_old_segments()
    }

    /// The snapshots from which the replica can recover at startup, oldest first.
    #[must_use]
    pub fn snapshots(&self) -> &[SnapshotMarker] {
        &self.markers
    }

    /// Removes the segments before the oldest retained snapshot, oldest first. Each removal is durable before the next
    /// one, so a crash cannot leave a gap between segments.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn remove_old_segments(&mut self) -> Result<(), WalError> {
        let Some(oldest) = self.markers.first().map(|marker| marker.index) else { return Ok(()) };
        while let Some(segment) = self.sealed.front().copied() {
            if segment.last_index > oldest {
                break;
            }
            remove_if_present(&*self.disk, &self.dir.join(segment_name(segment.header.sequence)))?;
            self.disk.sync_dir(&self.dir)?;
            self.sealed.pop_front();
        }

        self.remove_unreadable_segments();
        Ok(())
    }

    /// Removes the unreadable segments that precede all others. A failure only leaves what recovery has skipped before.
    fn remove_unreadable_segments(&mut self) {
        let first = self.sealed.front().map_or(self.header.sequence, |segment| segment.header.sequence);

        for sequence in self.unreadable.iter().filter(|sequence| **sequence < first) {
            let removed = remove_if_present(&*self.disk, &self.dir.join(segment_name(*sequence)));
            if let Err(error) = removed.and_then(|()| self.disk.sync_dir(&self.dir)) {
                tracing::warn!(%error, "a damaged file of the log is not needed, but cannot be removed");
            }
        }

        self.unreadable.retain(|sequence| *sequence > first);
    }

    /// Waits for the thread that preallocates the next segment, and returns whether it has succeeded. If it has not, or
    /// if there is no such thread, the log creates the segment itself, and reports an error only if that fails too.
    fn take_spare(&mut self) -> bool {
        let was_created = self.spare.take().is_some_and(|spare| matches!(spare.recv(), Ok(Ok(()))));

        // The file may have been deleted or truncated since.
        let len = self.disk.open_to_read(&self.dir.join(SPARE)).and_then(|file| file.len());
        was_created && len.is_ok_and(|len| len == self.options.segment_len)
    }

    fn prepare_spare(&mut self) {
        if !self.options.prepare_ahead {
            return;
        }

        let disk = Arc::clone(&self.disk);
        let path = self.dir.join(SPARE);
        let len = self.options.segment_len;

        // The thread sends only one result, so a capacity of 1 never blocks it.
        let (sender, receiver) = mpsc::sync_channel(1);
        let created = std::thread::Builder::new().name("wal-spare".to_owned()).spawn(move || {
            let created = disk.create(&path, len).map(drop);
            if created.is_err() {
                // Removes the incomplete file, because the disk may be full and other writes need the space.
                let _ = disk.remove(&path);
            }
            disk.reserve_like(&path, len);
            let _ = sender.send(created);
        });
        self.spare = created.is_ok().then_some(receiver);
    }
}

/// Durably creates a segment with its header.
fn new_segment(disk: &dyn Disk, dir: &Path, header: &Header, len: u64) -> Result<Box<dyn DiskFile>, DiskError> {
    let file = disk.create(&dir.join(segment_name(header.sequence)), len)?;
    finish_segment(disk, dir, &*file, header)?;
    Ok(file)
}

/// Writes the header. The header and the file's name are durable before the first record is written. So a crash can
/// corrupt the header only while no record follows it.
fn finish_segment(disk: &dyn Disk, dir: &Path, file: &dyn DiskFile, header: &Header) -> Result<(), DiskError> {
    file.write_at(0, &header.encode())?;
    file.sync()?;
    disk.sync_dir(dir)
}
