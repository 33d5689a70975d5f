//! Decides when a Raft snapshot of the replica's state is due, and prepares it. Another thread writes the snapshot, and
//! this module handles the result.
//!
//! A snapshot's header holds the membership and the `sessions`, which deduplicate retried proposals. Each completed
//! snapshot is recorded in the write-ahead log by a *marker*.

use super::core::Core;
use super::error::ReplicaError;
use crate::machine::Machine;
use crate::records::SnapshotMeta;
use crate::snapshot::{SnapshotError, Snapshots};
use crate::wal::{LogFile, SnapshotMarker};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Snapshot, SnapshotMetadata};
use std::path::PathBuf;

/// A snapshot is due after `snapshot_entries` new log entries, or after this many bytes of them. In both cases the new
/// entries must also reach half the size of the last snapshot, so that a large state is not written repeatedly.
const SNAPSHOT_LOG_BYTES: u64 = 128 << 20;
/// After a failed snapshot, the replica waits this many ticks before it writes a snapshot that a follower or
/// `rewrite_files` needs. On a full disk each attempt uses up the remaining space, so attempts must be spaced out.
const SNAPSHOT_BACKOFF_TICKS: u32 = 50;

/// A snapshot to write outside of the replica's thread.
pub struct SnapshotJob {
    snapshots: Snapshots,
    meta: SnapshotMeta,
    chunks: Box<dyn Iterator<Item = Bytes> + Send>,
    /// Whether a follower or a caller is waiting for the snapshot. Otherwise it only serves to truncate the log.
    pub is_awaited: bool,
}

/// A snapshot that was written.
#[derive(Debug)]
pub struct SnapshotDone {
    meta: SnapshotMeta,
    /// The size of its file.
    pub bytes: u64,
}

/// The files that a replica needs for its next start.
#[derive(Debug)]
pub struct StoredFiles {
    /// The files of the log.
    pub log: Vec<LogFile>,
    /// The snapshots.
    pub snapshots: Vec<PathBuf>,
}

impl SnapshotJob {
    /// Makes the job call `throttle` with each chunk's size in bytes before writing it.
    #[must_use]
    pub fn with_throttle(self, throttle: fn(usize)) -> SnapshotJob {
        SnapshotJob { chunks: Box::new(self.chunks.inspect(move |chunk| throttle(chunk.len()))), ..self }
    }

    /// Writes the snapshot durably.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn run(mut self) -> Result<SnapshotDone, SnapshotError> {
        let bytes = self.snapshots.write(&self.meta, &mut self.chunks)?;
        Ok(SnapshotDone { meta: self.meta, bytes })
    }
}

impl<M: Machine, W> Core<M, W> {
    /// Starts rewriting all log and snapshot files, so that data which was removed from the state is also erased from
    /// disk. Returns a log index: the old files are gone when [`Self::oldest_snapshot`] has reached it. The replica
    /// keeps two snapshots with different indexes, so it must apply two more entries before both are replaced.
    ///
    /// # Errors
    /// When the log cannot be written.
    pub fn rewrite_files(&mut self) -> Result<u64, ReplicaError> {
        self.rewrite_until_index = self.wal.seal()?.max(self.applied) + 1;
        Ok(self.rewrite_until_index)
    }

    /// The files that the next start needs.
    pub fn stored_files(&self) -> StoredFiles {
        let snapshots = self.wal.snapshots().iter().map(|marker| self.snapshots.path(marker.index, marker.term));

        StoredFiles { log: self.wal.files(), snapshots: snapshots.collect() }
    }

    /// Makes a snapshot due before the log is long, so that a quiet datastore does not depend on every record since its
    /// first day, or on a single snapshot. The snapshots write at most about twice as much as the log.
    pub fn request_checkpoint(&mut self) {
        self.wants_checkpoint = self.wal.snapshots().len() < 2 || self.has_grown_by_half();
    }

    fn has_grown_by_half(&self) -> bool {
        self.log_bytes >= self.snapshot_bytes / 2
    }

    /// The index of the oldest snapshot on disk.
    pub fn oldest_snapshot(&self) -> u64 {
        self.wal.snapshots().first().map_or(0, |marker| marker.index)
    }

    /// Starts a snapshot if one is due, and returns the job that writes it. The caller has to report the result with
    /// [`Self::snapshot_done`] or [`Self::snapshot_failed`]. Until then this function returns no other job.
    pub fn snapshot_job(&mut self) -> Option<SnapshotJob> {
        let renews = self.oldest_snapshot() < self.rewrite_until_index
            && self.applied >= self.rewrite_until_index.max(self.snapshot_index + 1);
        let wanted = (renews || self.node.store().snapshot_wanted()) && self.snapshot_backoff_ticks == 0;
        let many = self.applied >= self.snapshot_index + self.settings.snapshot_entries
            || self.log_bytes >= SNAPSHOT_LOG_BYTES;
        let due = (self.wants_checkpoint || (many && self.has_grown_by_half())) && self.applied > self.snapshot_index;

        // If the newest snapshot was corrupt at startup, the replica has recovered from an older snapshot. It must not
        // write a snapshot with an index between the two. The log would then keep only the entries after the corrupt
        // snapshot, and a recovery from the new snapshot would lack entries.
        let newest = self.wal.snapshots().last().map_or(0, |marker| marker.index);
        if self.snapshot_running || self.applied < newest || !(wanted || due) {
            return None;
        }

        let term = self.node.store().term_of(self.applied)?;
        self.snapshot_running = true;
        self.wants_checkpoint = false;
        self.log_bytes = 0;
        let meta = self.meta(term);
        Some(SnapshotJob {
            snapshots: self.snapshots.clone(),
            meta,
            chunks: self.machine.snapshot(),
            is_awaited: wanted,
        })
    }

    fn meta(&self, term: u64) -> SnapshotMeta {
        let (members, removed) = self.members.records();
        #[cfg(feature = "injected-bugs")]
        let without_conf = self.settings.injected_bug == Some(super::InjectedBug::NoConfState);
        #[cfg(not(feature = "injected-bugs"))]
        let without_conf = false;
        let conf = (!without_conf).then(|| (&self.conf).into());
        SnapshotMeta {
            cluster_id: self.settings.identity.cluster_id,
            index: self.applied,
            term,
            conf,
            members,
            removed,
            sessions: self.sessions.records(),
        }
    }

    /// Records that a snapshot could not be started or written. The replica will try again.
    pub fn snapshot_failed(&mut self) {
        (self.snapshot_running, self.snapshot_backoff_ticks) = (false, SNAPSHOT_BACKOFF_TICKS);
    }

    /// Handles the result of a snapshot job.
    ///
    /// # Errors
    /// When the log cannot be written. A failed snapshot job is not an error here: the replica tries again later.
    pub fn snapshot_done(&mut self, done: Result<SnapshotDone, SnapshotError>) -> Result<(), ReplicaError> {
        let SnapshotDone { meta, bytes } = match done {
            Ok(done) => done,
            Err(error) => {
                tracing::warn!(%error, "a snapshot could not be written; the log stays longer instead");
                self.snapshot_failed();
                return Ok(());
            }
        };

        self.snapshot_running = false;
        self.snapshot_bytes = bytes;
        if meta.index <= self.snapshot_index && self.snapshot_index > 1 {
            // The leader has sent a newer snapshot in the meantime, or this snapshot has the same index as the newest
            // one.
            if meta.index < self.snapshot_index {
                return Ok(());
            }
        } else {
            self.wal.mark_snapshot(SnapshotMarker { index: meta.index, term: meta.term, installed: false })?;
            self.snapshot_index = meta.index;
        }

        self.snapshots.remove_old(self.wal.snapshots())?;
        self.node.mut_store().offer(raft_snapshot(&meta));
        Ok(())
    }
}

/// Raft's description of a snapshot: index, term and configuration. The state itself stays in the file.
pub(super) fn raft_snapshot(meta: &SnapshotMeta) -> Snapshot {
    let conf_state = meta.conf.as_ref().map(ConfState::from);
    Snapshot {
        metadata: Some(SnapshotMetadata { conf_state, index: meta.index, term: meta.term }),
        ..Snapshot::default()
    }
}
