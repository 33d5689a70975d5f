//! Opens a datastore replica: restores the newest usable snapshot and reads the log after it. An empty data directory
//! is initialized first.
//!
//! Besides the state machine (`machine`), a snapshot restores the membership and the `sessions`, which deduplicate
//! retried proposals. A *marker* is the write-ahead log's record of a snapshot.

use super::NullSink;
use super::core::Core;
use super::error::ReplicaError;
use super::log::Log;
use super::members::Membership;
use super::pending::{Proposals, Reads};
use super::settings::{BootMode, Settings, raft_config};
use crate::disk::{Disk, DiskError, RealDisk};
use crate::machine::{Machine, Member};
use crate::records::{MemberRecord, Sessions, SnapshotMeta};
use crate::snapshot::{SnapshotError, Snapshots};
use crate::wal::{self, RecoveredLog, SnapshotMarker, State, UnloadedEntries, Wal};
use raft::RawNode;
use raft::eraftpb::{ConfState, Entry};
use std::collections::{BTreeMap, VecDeque};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The WAL directory within a data directory.
#[must_use]
pub fn wal_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("wal")
}

/// The snapshot directory within a data directory.
#[must_use]
pub fn snapshot_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("snap")
}

/// Restricts a data directory's log and snapshots to their owner, because they contain the cluster's Secrets in
/// plaintext.
pub(crate) fn restrict_permissions(dir: &Path) -> Result<(), DiskError> {
    for inner in [wal_dir(dir), snapshot_dir(dir)] {
        RealDisk.create_dir(&inner)?;
        // An older release may have created the directories readable by other users.
        if let Err(error) = std::fs::set_permissions(&inner, Permissions::from_mode(0o700)) {
            tracing::warn!(dir = %inner.display(), %error, "others on this machine may be able to read the datastore, \
                Secrets with it");
        }
    }
    Ok(())
}

impl<M: Machine, W> Core<M, W> {
    /// Opens the replica in `data_dir`. If the directory is empty, the replica is initialized according to `boot`.
    ///
    /// # Errors
    /// When disk I/O fails, or when the directory is corrupt or belongs to another member.
    pub fn open(
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        settings: Settings,
        boot: &BootMode,
        mut machine: M,
    ) -> Result<Self, ReplicaError> {
        let identity = settings.identity;
        let snapshots = Snapshots::new(Arc::clone(disk), &snapshot_dir(data_dir), identity.cluster_id)?;
        let wal_dir = wal_dir(data_dir);
        if !Wal::is_initialized(&**disk, &wal_dir)? {
            initialize(disk, data_dir, &settings, boot, &machine)?;
        }

        let (mut wal, mut found) = Wal::open(Arc::clone(disk), &wal_dir, settings.wal.clone())?;
        if wal.identity() != identity {
            return Err(ReplicaError::Identity { dir: data_dir.to_owned(), found: wal.identity(), expected: identity });
        }
        if let Some(repair) = &found.repair {
            tracing::warn!(file = %repair.file.display(), offset = repair.offset,
                "removed the torn end of the log that a crash had left; nothing acknowledged was in it");
        }

        snapshots.remove_temporary()?;
        let meta = restore(&snapshots, &found, &mut machine, data_dir)?;
        let snapshot_bytes = match snapshots.raw(meta.index, meta.term) {
            Ok((_, len)) => len,
            // A joining member has no snapshot yet.
            Err(_) => 0,
        };

        let mut state = found.state.clone();
        state.epoch += 1;
        state.hard.commit = state.hard.commit.max(meta.index).max(found.unloaded.last_index().unwrap_or(0));
        let log = log_after(std::mem::take(&mut found.entries), &meta, &state);
        let log_bytes = log.content_bytes();
        if state.hard.commit > log.last() {
            return Err(ReplicaError::Commit { dir: wal_dir, last: log.last(), commit: state.hard.commit });
        }

        // The epoch counts this member's starts, and distinguishes its new proposals from those before the restart. So
        // the epoch must be durable before any proposal uses it.
        wal.append(&state, &[], &[])?;
        snapshots.remove_old(wal.snapshots())?;
        let mut core = Self::with(settings, machine, (wal, snapshots), (state, meta, log))?;

        // Entries from before this start also count towards the next snapshot. Otherwise the log of a member that never
        // runs for long would grow without limit.
        (core.snapshot_bytes, core.log_bytes) = (snapshot_bytes, log_bytes);
        core.skipped_damage = found.skipped;
        core.apply_unloaded(found.unloaded)?;
        Ok(core)
    }

    /// Applies the entries that lack their data, and removes them from Raft's log, so that no follower gets them.
    fn apply_unloaded(&mut self, unloaded: UnloadedEntries) -> Result<(), ReplicaError> {
        let Some(last_index) = unloaded.last_index() else { return Ok(()) };

        self.unloaded = unloaded;
        self.advance(&mut NullSink)?;
        self.unloaded = UnloadedEntries::default();
        self.node.mut_store().trim(last_index, 0);
        Ok(())
    }

    fn with(
        settings: Settings,
        machine: M,
        (wal, snapshots): (Wal, Snapshots),
        (state, meta, log): (State, SnapshotMeta, Log),
    ) -> Result<Self, ReplicaError> {
        let conf = meta.conf.as_ref().map(ConfState::from).unwrap_or_default();
        let config = raft_config(&settings, meta.index);
        config.validate()?;
        let mut node = RawNode::new(&config, log, &super::raft_logger())?;
        let me = settings.identity.member_id;
        if conf.voters == [me] {
            // A sole voter wins immediately, so it does not wait for an election timeout.
            node.campaign()?;
        }

        #[cfg(feature = "injected-bugs")]
        let forget = settings.injected_bug == Some(super::InjectedBug::DoubleApply);
        #[cfg(not(feature = "injected-bugs"))]
        let forget = false;
        let sessions = if forget { Sessions::default() } else { Sessions::from_records(&meta.sessions) };
        Ok(Self {
            node,
            settings,
            machine,
            wal,
            snapshots,
            state,
            members: Membership::new(meta.members.into_iter().map(Member::from), meta.removed),
            sessions,
            conf,
            applied: meta.index,
            proposals: Proposals::default(),
            reads: Reads::default(),
            snapshot_index: meta.index,
            snapshot_running: false,
            wants_checkpoint: false,
            skipped_damage: Vec::new(),
            unloaded: UnloadedEntries::default(),
            rewrite_until_index: 0,
            snapshot_backoff_ticks: 0,
            snapshot_bytes: 0,
            log_bytes: 0,
            leader_seen: (0, 0),
            ticks: 0,
            heard_at: BTreeMap::new(),
            probed_at: BTreeMap::new(),
            followed_at: 0,
            written_at: 0,
            members_changed: true,
        })
    }
}

/// Creates a replica's files in an empty directory. A member of a new cluster also gets a snapshot with the members and
/// the content of `machine`, so that even its first start begins with a snapshot.
///
/// # Errors
/// When disk I/O fails.
pub fn initialize<M: Machine>(
    disk: &Arc<dyn Disk>,
    data_dir: &Path,
    settings: &Settings,
    boot: &BootMode,
    machine: &M,
) -> Result<(), ReplicaError> {
    let snapshots = Snapshots::new(Arc::clone(disk), &snapshot_dir(data_dir), settings.identity.cluster_id)?;
    let mut state = State::default();
    let mut markers = Vec::new();
    if let BootMode::Members(members) = boot {
        let voters: Vec<u64> = members.iter().map(|member| member.id).collect();
        let meta = SnapshotMeta {
            cluster_id: settings.identity.cluster_id,
            // The state machine of a restored store may have applied entries of another log. Only entries with greater
            // indexes may follow.
            index: machine.applied().max(1),
            term: 1,
            conf: Some((&ConfState::from((voters, vec![]))).into()),
            members: members.iter().cloned().map(MemberRecord::from).collect(),
            ..SnapshotMeta::default()
        };
        snapshots.write(&meta, &mut machine.snapshot())?;
        (state.hard.term, state.hard.commit) = (1, meta.index);
        markers.push(SnapshotMarker { index: meta.index, term: 1, installed: true });
    }

    // This log is closed again immediately, so it must not preallocate its next segment. The preallocation thread would
    // outlive the log, and write the same file as the reopened log's thread.
    let options = wal::Options { prepare_ahead: false, ..settings.wal.clone() };
    let mut wal = Wal::create(Arc::clone(disk), &wal_dir(data_dir), settings.identity, options)?;
    wal.append(&state, &markers, &[])?;
    Ok(())
}

/// Restores the newest intact snapshot that is contiguous with the log. Returns the snapshot's metadata, which is empty
/// if there is neither a snapshot nor an entry yet.
fn restore<M: Machine>(
    snapshots: &Snapshots,
    found: &RecoveredLog,
    machine: &mut M,
    data_dir: &Path,
) -> Result<SnapshotMeta, ReplicaError> {
    let mut newest = String::new();
    for marker in found.markers.iter().rev().filter(|marker| marker.index >= found.start) {
        // The whole file is checked before the state machine changes: if the file is corrupt, the loop tries an older
        // snapshot, which needs an unchanged state machine.
        let whole = snapshots.verify(marker.index, marker.term).and_then(|_| snapshots.open(marker.index, marker.term));
        let mut reader = match whole {
            Ok(reader) => reader,
            Err(error @ (SnapshotError::Version { .. } | SnapshotError::Cluster { .. })) => return Err(error.into()),
            Err(error) => {
                tracing::warn!(%error, "a snapshot cannot be used; trying the one before it");
                if newest.is_empty() {
                    newest = error.to_string();
                }
                continue;
            }
        };
        let meta = reader.meta().clone();
        machine.restore(&mut reader).map_err(|source| ReplicaError::Restore { index: meta.index, source })?;
        return Ok(meta);
    }

    if found.markers.is_empty() && found.entries.is_empty() {
        return Ok(SnapshotMeta::default());
    }
    Err(ReplicaError::NoSnapshot { dir: snapshot_dir(data_dir), start: found.start, newest })
}

/// The log in memory: the entries after the snapshot.
fn log_after(entries: VecDeque<Entry>, meta: &SnapshotMeta, state: &State) -> Log {
    let conf = meta.conf.as_ref().map(ConfState::from).unwrap_or_default();
    let entries = entries.into_iter().filter(|entry| entry.index > meta.index).collect();
    Log::new((meta.index, meta.term), state.hard.clone(), conf, entries)
}
