//! Handles Raft's output (its `Ready`): writes entries to the log, sends messages, applies committed entries, and
//! responds to callers.
//!
//! The order matters. A leader sends its messages before the sync, so that the followers write at the same time. All
//! other messages promise that something is durable, so they are sent after the sync. Only committed entries are
//! applied, and only applied ones are acknowledged.

use super::core::{Core, OutputSink, ReplicaReply};
use super::error::ReplicaError;
use super::log::content;
use super::pending::Proposal;
use super::snapshots::raft_snapshot;
use crate::etcd_error::EtcdError;
use crate::machine::{Machine, ProposeError};
use crate::records::{ChangeRecord, Payload, ProposalId, Sessions, SnapshotMeta};
use crate::wal::SnapshotMarker;
use prost::Message as _;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType};
use raft::{ProgressState, ReadState, Ready};
use raft_prost::Message as _;

/// Maximum size of the applied entries that stay in memory if the cluster has only one member, in bytes. No other
/// member needs the entries, and a joining member starts from a snapshot.
const KEEP_SINGLE_MEMBER_BYTES: u64 = 64 << 10;
/// In a cluster with several members, at least this many bytes of applied entries stay in memory, unless
/// `Settings::keep_bytes` is lower. A busy cluster writes that much in about a second. A follower with a slow disk then
/// needs no snapshot.
const KEEP_MULTI_MEMBER_BYTES: u64 = 16 << 20;

/// After this many ticks without a write, the member writes its commit index to the log.
const IDLE_TICKS: u64 = 5;

impl<M: Machine, W> Core<M, W> {
    /// Does all pending work, and returns when Raft has nothing more to do.
    ///
    /// # Errors
    /// When disk I/O fails or the state is corrupt. The replica must not be used afterwards.
    pub fn advance(&mut self, out: &mut impl OutputSink<W>) -> Result<(), ReplicaError> {
        self.submit_to_raft();
        while self.node.has_ready() {
            let ready = self.node.ready();
            self.handle_ready(ready, out)?;
            self.submit_to_raft();
        }

        if self.ticks - self.written_at >= IDLE_TICKS {
            self.persist_commit()?;
        }

        self.complete_reads(out);
        Ok(())
    }

    /// Writes the applied index to the log, as the commit index. Normally the commit index is written with the next
    /// entries, but an idle cluster has none. Without this record, a member that restarts after all others are lost
    /// would not know that the last writes are committed, and could neither serve nor back up those writes. A member
    /// that is the only voter needs no record, because it commits its whole log at startup.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn persist_commit(&mut self) -> Result<(), ReplicaError> {
        let mut state = self.wal.state().clone();
        if state.hard.commit >= self.applied || self.is_only_voter_and_current() {
            return Ok(());
        }
        state.hard.commit = self.applied;
        Ok(self.wal.append(&state, &[], &[])?)
    }

    fn handle_ready(&mut self, mut ready: Ready, out: &mut impl OutputSink<W>) -> Result<(), ReplicaError> {
        let committed = ready.take_committed_entries();
        self.persist_commit_of_change(&committed)?;
        let messages = ready.take_messages();
        if !messages.is_empty() {
            out.send(messages);
        }

        self.confirm_reads(ready.take_read_states());
        let installed = self.persist(&mut ready)?;
        let persisted_messages = ready.take_persisted_messages();
        if !persisted_messages.is_empty() {
            out.send(persisted_messages);
        }
        if let Some(meta) = installed {
            self.install(&meta, out)?;
        }

        // This call tells Raft which entries are durable, and must come before any entry is applied. The call needs
        // Raft's progress record for the leader, and Raft deletes that record when the leader applies its own removal.
        let mut light = self.node.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.state.hard.commit = commit;
            let hard = self.state.hard.clone();
            self.node.mut_store().set_hard_state(&hard);
        }

        let committed_now = light.take_committed_entries();
        self.persist_commit_of_change(&committed_now)?;
        let messages = light.take_messages();
        if !messages.is_empty() {
            out.send(messages);
        }

        self.apply(committed, out)?;
        self.apply(committed_now, out)?;
        self.node.advance_apply();
        self.trim();
        Ok(())
    }

    /// Makes the commit index of a configuration change durable before any other member learns of the commit. A removed
    /// member exits once it knows of its removal. If this member lost the commit index in a crash, it would wait for
    /// the removed member's vote forever.
    fn persist_commit_of_change(&mut self, committed: &[Entry]) -> Result<(), ReplicaError> {
        let change = committed.iter().rev().find(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        let Some(change) = change else { return Ok(()) };
        // Starts from the last written state, and changes only the commit index. Raft may already have a newer term,
        // vote and commit index, but those belong in the next record.
        let mut state = self.wal.state().clone();
        state.hard.commit = state.hard.commit.max(change.index);
        Ok(self.wal.append(&state, &[], &[])?)
    }

    /// Writes one record with everything that must survive a crash, then makes the same changes to the in-memory log
    /// that Raft reads. Returns the header of a snapshot that has arrived from the leader.
    fn persist(&mut self, ready: &mut Ready) -> Result<Option<SnapshotMeta>, ReplicaError> {
        if let Some(hard) = ready.hs() {
            self.state.hard.clone_from(hard);
        }

        let snapshot = ready.snapshot().clone();
        let mut markers = Vec::new();
        let mut installed = None;
        if !snapshot.is_empty() {
            let index = snapshot.get_metadata().index;
            let term = snapshot.get_metadata().term;
            // Raft treats the entries of a snapshot as committed, but reports the new commit index only in a later hard
            // state.
            self.state.hard.commit = self.state.hard.commit.max(index);
            installed = Some(self.snapshots.verify(index, term)?);
            markers.push(SnapshotMarker { index, term, installed: true });
        }

        let entries = ready.take_entries();
        // A new commit index alone needs no sync: it is written with the next record, and Raft can recover it after a
        // crash.
        if ready.must_sync() {
            self.written_at = self.ticks;
            self.write(&markers, &entries)?;
        }

        self.log_bytes += entries.iter().map(content).sum::<u64>();
        let hard = self.state.hard.clone();
        let log = self.node.mut_store();
        if !snapshot.is_empty() {
            log.install(snapshot);
        }

        log.append(entries);
        log.set_hard_state(&hard);
        Ok(installed)
    }

    #[cfg(not(feature = "injected-bugs"))]
    fn write(&mut self, markers: &[SnapshotMarker], entries: &[Entry]) -> Result<(), ReplicaError> {
        Ok(self.wal.append(&self.state, markers, entries)?)
    }

    #[cfg(feature = "injected-bugs")]
    fn write(&mut self, markers: &[SnapshotMarker], entries: &[Entry]) -> Result<(), ReplicaError> {
        if self.settings.injected_bug == Some(super::settings::InjectedBug::AckBeforeSync) {
            return Ok(self.wal.append_without_sync(&self.state, markers, entries)?);
        }
        Ok(self.wal.append(&self.state, markers, entries)?)
    }

    /// Replaces the state with a snapshot from the leader. The snapshot is already durable, and recorded in the WAL by
    /// a marker.
    fn install(&mut self, meta: &SnapshotMeta, out: &mut impl OutputSink<W>) -> Result<(), ReplicaError> {
        let mut reader = self.snapshots.open(meta.index, meta.term)?;
        self.machine.restore(&mut reader).map_err(|source| ReplicaError::Restore { index: meta.index, source })?;
        self.applied = meta.index;
        self.snapshot_index = meta.index;
        (_, self.snapshot_bytes) = self.snapshots.raw(meta.index, meta.term)?;
        self.log_bytes = 0;
        self.conf = meta.conf.as_ref().map(ConfState::from).unwrap_or_default();
        self.members = super::members::Membership::new(
            meta.members.iter().cloned().map(crate::machine::Member::from),
            meta.removed.iter().copied(),
        );
        self.members_changed = true;
        self.sessions = Sessions::from_records(&meta.sessions);
        self.snapshots.remove_old(self.wal.snapshots())?;
        self.node.mut_store().offer(raft_snapshot(meta));
        tracing::info!(index = meta.index, term = meta.term, "took over a snapshot from the leader");

        // The snapshot may include proposals that local callers are still waiting for. (The epoch, which increases on
        // every restart, identifies this process's proposals.) The snapshot does not contain their results, so these
        // callers get an error.
        let me = self.id();
        let epoch = self.state.epoch;
        let sessions = &self.sessions;
        for lost in self.proposals.settle_where(|number, _| sessions.was_admitted(me, epoch, number)) {
            out.respond(lost.waiter, ReplicaReply::Failed(ProposeError::LeaderChanged));
        }

        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>, out: &mut impl OutputSink<W>) -> Result<(), ReplicaError> {
        if entries.is_empty() {
            return Ok(());
        }

        let mut responses = Vec::new();
        for mut entry in entries {
            self.log_bytes += self.wal.load(&mut entry, &mut self.unloaded)? as u64;
            if let Some(response) = self.apply_entry(&entry)? {
                responses.push(response);
            }
            self.applied = entry.index;
        }

        self.machine.batch_applied();
        for (waiter, reply) in responses {
            out.respond(waiter, reply);
        }

        self.complete_reads(out);
        Ok(())
    }

    /// Applies one entry. Returns the response if a caller on this member is waiting for it.
    fn apply_entry(&mut self, entry: &Entry) -> Result<Option<(W, ReplicaReply)>, ReplicaError> {
        let decoded = ProposalId::decode(&entry.context);
        let Some((payload, id)) = decoded else {
            // An entry without a proposal id is Raft's own, such as the first entry of a new leader.
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.switch_configuration(entry)?;
            }
            let _ = self.machine.apply(entry.index, &[]);
            return Ok(None);
        };

        let is_own = id.member_id == self.id() && id.epoch == self.state.epoch;
        // `sessions` records each member's applied proposals, so `admit` is false for a duplicate and for a proposal
        // that was abandoned. A removed member has no such record any more, so all its proposals are skipped.
        if self.members.was_removed(id.member_id) || !self.sessions.admit(&id) {
            let _ = self.machine.apply(entry.index, &[]);
            return Ok(None);
        }

        let reply = match payload {
            Payload::Command => ReplicaReply::Outcome(self.machine.apply(entry.index, &entry.data)),
            Payload::Change => {
                let reply = self.apply_change(entry)?;
                let _ = self.machine.apply(entry.index, &[]);
                reply
            }
        };
        let pending = if is_own { self.proposals.settle(id.number) } else { None };
        Ok(pending.map(|pending| (pending.waiter, reply)))
    }

    /// Applies or rejects a membership change. The decision is the same on every member.
    fn apply_change(&mut self, entry: &Entry) -> Result<ReplicaReply, ReplicaError> {
        let conf_change = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes = if conf_change {
            ConfChangeV2::decode(entry.data.as_slice()).map(|change| change.context).unwrap_or_default()
        } else {
            entry.data.clone()
        };
        let Ok(change) = ChangeRecord::decode(bytes.as_slice()) else {
            return Ok(ReplicaReply::Change(Err(EtcdError::Corrupt.into())));
        };

        if let Err(refused) = self.members.check(&change) {
            return Ok(ReplicaReply::Change(Err(refused.into())));
        }
        if conf_change {
            self.switch_configuration(entry)?;
        }

        self.members.apply(&change);
        self.members_changed = true;
        let id = change.member.map(|member| member.id);
        if let Some(id) = id.filter(|id| self.members.was_removed(*id)) {
            self.sessions.forget(id);
        }

        Ok(ReplicaReply::Change(Ok((self.members.list(), id))))
    }

    fn switch_configuration(&mut self, entry: &Entry) -> Result<(), ReplicaError> {
        let change = ConfChangeV2::decode(entry.data.as_slice()).unwrap_or_default();
        self.conf = self.node.apply_conf_change(&change)?;
        tracing::info!(index = entry.index, voters = ?self.conf.voters, learners = ?self.conf.learners, "the configuration changed");
        Ok(())
    }

    fn confirm_reads(&mut self, states: Vec<ReadState>) {
        let me = self.id();
        let epoch = self.state.epoch;
        for state in states {
            if let Some((_, id)) = ProposalId::decode(&state.request_ctx)
                && (id.member_id, id.epoch) == (me, epoch)
            {
                self.reads.confirm(id.number, state.index);
            }
        }
    }

    fn complete_reads(&mut self, out: &mut impl OutputSink<W>) {
        for (waiter, index) in self.reads.applied(self.applied) {
            out.respond(waiter, ReplicaReply::Read(index));
        }
    }

    /// Frees the applied entries that no follower is likely to need.
    fn trim(&mut self) {
        let snapshot_in_transfer = self
            .node
            .raft
            .prs()
            .iter()
            .filter(|(_, progress)| progress.state == ProgressState::Snapshot)
            .map(|(_, progress)| progress.pending_snapshot)
            .min();

        let alone = self.conf.voters == [self.id()] && self.conf.learners.is_empty();
        // A cluster of one has no followers. A follower that lags by more than the size of the state is better served
        // with a snapshot.
        let useful_bytes =
            if alone { KEEP_SINGLE_MEMBER_BYTES } else { self.snapshot_bytes.max(KEEP_MULTI_MEMBER_BYTES) };
        let keep = self.settings.keep_bytes.min(useful_bytes);
        let keep_for_snapshot = self.settings.keep_for_snapshot_bytes.max(keep);
        let applied = self.applied;
        let log = self.node.mut_store();

        match snapshot_in_transfer {
            // The follower continues with the entries after its snapshot. If these entries exceed the limit, they are
            // freed too, and the follower needs a newer snapshot.
            Some(snapshot) => {
                log.trim(snapshot.min(applied), keep);
                log.trim(applied, keep_for_snapshot);
            }
            None => log.trim(applied, keep),
        }
    }

    /// Fails all waiting callers, because the replica is stopping.
    pub fn abandon(&mut self, out: &mut impl OutputSink<W>) {
        for pending in self.proposals.settle_where(|_, _| true) {
            let change = matches!(pending.proposal, Proposal::Change(_));
            let lost = ProposeError::Stopped;
            out.respond(
                pending.waiter,
                if change { ReplicaReply::Change(Err(lost.into())) } else { ReplicaReply::Failed(lost) },
            );
        }
        for waiter in self.reads.tick(0, 0) {
            out.respond(waiter, ReplicaReply::Failed(ProposeError::Stopped));
        }
    }
}
