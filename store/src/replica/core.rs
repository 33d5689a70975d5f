//! The deterministic core of a datastore replica: a Raft node without threads, clock or network. Messages, proposals
//! and ticks change Raft's state. [`Core::advance`] makes the changes durable, applies committed entries, and emits
//! peer messages and responses. The thread in [`super::run`] drives it, and so does the simulation test.
//!
//! Proposals may be retried, so `sessions` records which ones have been applied, in order to skip duplicates.

use super::log::Log;
use super::members::Membership;
use super::pending::{Proposal, Proposals, Reads};
use super::settings::Settings;
use crate::etcd_error::EtcdError;
use crate::machine::{CommandOutcome, Machine, Member, MemberError, ProposeError};
use crate::records::{ChangeKind, ChangeRecord, MemberRecord, Sessions};
use crate::snapshot::Snapshots;
use crate::wal::{State, Wal, WalError};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Message, MessageType};
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole};
use std::collections::BTreeMap;

/// A linearizable read requests the leader's commit index (`ReadIndex`), and retries after this many ticks.
const READ_RETRY_TICKS: u32 = 3;
/// After this many ticks a member retries a proposal that it forwarded to the leader, or a membership change that Raft
/// may have dropped.
const PROPOSAL_RETRY_TICKS: u32 = 10;

/// The response to a proposal, a membership change or a read.
#[derive(Debug)]
pub enum ReplicaReply {
    /// The command was applied.
    Outcome(CommandOutcome),
    /// The result of a membership change. On success: the resulting members, and the id of the changed member.
    Change(Result<(Vec<Member>, Option<u64>), MemberError>),
    /// Everything that was committed when the read arrived is applied, up to this index.
    Read(u64),
    /// The request failed.
    Failed(ProposeError),
}

/// Receives the replica's output: messages to peers and responses to callers.
pub trait OutputSink<W> {
    /// Sends messages to other members. Each may be lost.
    fn send(&mut self, messages: Vec<Message>);
    /// Responds to a waiting caller.
    fn respond(&mut self, waiter: W, reply: ReplicaReply);
}

/// Discards the output of a replica that has no peers and no callers yet.
pub(crate) struct NullSink;

impl<W> OutputSink<W> for NullSink {
    fn send(&mut self, _messages: Vec<Message>) {}
    fn respond(&mut self, _waiter: W, _reply: ReplicaReply) {}
}

/// A replica. `W` identifies a caller that waits for a response.
pub struct Core<M, W> {
    pub(super) node: RawNode<Log>,
    pub(super) settings: Settings,
    pub(super) machine: M,
    pub(super) wal: Wal,
    pub(super) snapshots: Snapshots,
    /// Raft's hard state and the epoch (how many times this member has started), for the next WAL record.
    pub(super) state: State,
    pub(super) members: Membership,
    pub(super) sessions: Sessions,
    pub(super) conf: ConfState,
    pub(super) applied: u64,
    pub(super) proposals: Proposals<W>,
    pub(super) reads: Reads<W>,
    /// The index of the newest snapshot on disk.
    pub(super) snapshot_index: u64,
    pub(super) snapshot_running: bool,
    /// Set by [`Self::request_checkpoint`].
    pub(super) wants_checkpoint: bool,
    /// The damage in the log that the start has skipped without a loss.
    pub(super) skipped_damage: Vec<WalError>,
    /// The entries that the start has left on the disk. Empty once the replica is open.
    pub(super) unloaded: crate::wal::UnloadedEntries,
    /// While the oldest snapshot on disk has a lower index than this, the replica writes new snapshots to replace it.
    /// [`Self::rewrite_files`] sets this to remove deleted data from the disk.
    pub(super) rewrite_until_index: u64,
    /// Ticks left before a failed snapshot is retried for a follower or for `rewrite_until_index`.
    pub(super) snapshot_backoff_ticks: u32,
    pub(super) snapshot_bytes: u64,
    /// Bytes of the entries since the newest snapshot.
    pub(super) log_bytes: u64,
    /// The term and the leader's id at the last call of `submit_to_raft`.
    pub(super) leader_seen: (u64, u64),
    /// Ticks since this replica was opened.
    pub(super) ticks: u64,
    /// The tick of the last message from each other member.
    pub(super) heard_at: BTreeMap<u64, u64>,
    /// For each follower, the tick at which its heartbeat response last triggered a probe (an append that tests where
    /// the follower's log ends).
    pub(super) probed_at: BTreeMap<u64, u64>,
    /// The last tick at which this member was not the leader.
    pub(super) followed_at: u64,
    /// The tick of the last write of entries or votes.
    pub(super) written_at: u64,
    /// Whether the members may have changed since [`Self::members_changed()`] was last called.
    pub(super) members_changed: bool,
}

impl<M: Machine, W> Core<M, W> {
    /// This member's id.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.settings.identity.member_id
    }

    /// Raft's state, read-only.
    #[must_use]
    pub const fn raft(&self) -> &raft::Raft<Log> {
        &self.node.raft
    }

    /// The state machine, read-only.
    #[must_use]
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// The members as of the last applied change.
    #[must_use]
    pub const fn members(&self) -> &Membership {
        &self.members
    }

    /// Returns whether the members may have changed since the last call, and resets that flag.
    pub fn members_changed(&mut self) -> bool {
        std::mem::take(&mut self.members_changed)
    }

    /// The indexes of the snapshots from which the replica can recover at startup, oldest first.
    #[must_use]
    pub fn usable_snapshot_indexes(&self) -> Vec<u64> {
        self.wal.snapshots().iter().map(|marker| marker.index).collect()
    }

    /// Returns the damage in the log that the start has skipped without a loss, and forgets it.
    pub fn take_skipped_damage(&mut self) -> Vec<WalError> {
        std::mem::take(&mut self.skipped_damage)
    }

    /// Size of the log on disk, in bytes.
    #[must_use]
    pub fn wal_bytes(&self) -> u64 {
        self.wal.disk_bytes()
    }

    /// Size of the log and the newest snapshot on disk, in bytes.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.wal.disk_bytes() + self.snapshot_bytes
    }

    /// The configuration as of the last applied change.
    #[must_use]
    pub const fn conf_state(&self) -> &ConfState {
        &self.conf
    }

    /// The index of the last applied entry.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// The snapshots on disk.
    #[must_use]
    pub const fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Whether this member is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether this member is the leader and only voter, and has applied its log. Its state is then up to date, and a
    /// read need not contact other members.
    #[must_use]
    pub fn is_only_voter_and_current(&self) -> bool {
        // After a restart the only voter becomes leader immediately, but it still has to apply the entries that it
        // acknowledged before the restart. It has done so when it applies the first entry of its new term.
        let has_caught_up = self.node.raft.apply_to_current_term();
        self.is_leader() && has_caught_up && self.conf.voters == [self.id()] && self.conf.voters_outgoing.is_empty()
    }

    /// Whether this member was removed. A removed member keeps running for a while, because a removed leader still has
    /// to inform the others.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.members.was_removed(self.id())
    }

    /// Whether this member needs ticks now. A single-member cluster has no heartbeats and no elections. It needs ticks
    /// only while a proposal, a read or the next snapshot is pending.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        let is_alone = self.is_only_voter_and_current() && self.conf.learners.is_empty();
        !is_alone || !self.proposals.is_empty() || !self.reads.is_empty() || self.snapshot_backoff_ticks > 0
    }

    /// Advances the clock by one tick. Reads and proposals that have waited too long get an error.
    pub fn tick(&mut self, out: &mut impl OutputSink<W>) {
        self.node.tick();
        self.ticks += 1;
        if !self.is_leader() {
            self.followed_at = self.ticks;
        }

        self.snapshot_backoff_ticks = self.snapshot_backoff_ticks.saturating_sub(1);
        let limit = self.settings.timeout_ticks;
        for late in self.reads.tick(READ_RETRY_TICKS, limit) {
            out.respond(late, ReplicaReply::Failed(ProposeError::Timeout));
        }

        let me = self.id();
        for (_, pending) in self.proposals.iter_mut() {
            pending.age_ticks += 1;
            pending.submitted_ticks += 1;
            // A command that this member appended as the leader is in its log, so it is not proposed again. A
            // membership change is always proposed again, because Raft may drop one even on the leader.
            let certain = matches!(pending.proposal, Proposal::Command(_))
                && pending.submitted_to.is_some_and(|(_, leader)| leader == me);
            if pending.submitted_ticks >= PROPOSAL_RETRY_TICKS && !certain {
                pending.submitted_to = None;
            }
        }

        for late in self.proposals.settle_where(|_, pending| pending.age_ticks >= limit) {
            let nobody = late.submitted_to.is_none() && self.node.raft.leader_id == 0;
            out.respond(
                late.waiter,
                ReplicaReply::Failed(if nobody { ProposeError::NoLeader } else { ProposeError::Timeout }),
            );
        }
    }

    /// Handles a message from another member. If Raft rejects the message, it is dropped, as if the network had lost
    /// it.
    pub fn step(&mut self, message: Message) {
        // A removed leader ignores all messages. Raft cannot handle the responses, because it keeps no progress for the
        // removed member any more, and the leader's heartbeats are enough to inform the others. A removed follower
        // continues to vote: a restarted member may not know of the removal yet and need this vote.
        if self.members.was_removed(message.from) || (self.is_removed() && self.is_leader()) {
            return;
        }

        self.heard_at.insert(message.from, self.ticks);
        if message.get_msg_type() == MessageType::MsgSnapshot {
            let metadata = message.get_snapshot().get_metadata();
            if let Err(error) = self.snapshots.open(metadata.index, metadata.term) {
                tracing::warn!(%error, "a snapshot was announced that is not here");
                return;
            }
        }

        let from = message.from;
        let kind = message.get_msg_type();
        let queued = self.node.raft.msgs.len();
        if let Err(error) = self.node.step(message) {
            tracing::debug!(%error, "raft dropped a message");
        }
        if kind == MessageType::MsgHeartbeatResponse {
            self.drop_repeated_probe(from, queued);
        }
    }

    /// Limits each follower to one probe per tick. `position` is the index of the probe in Raft's outgoing messages.
    ///
    /// While the leader is searching for the end of a follower's log, Raft resends the same entries, up to 1 MiB, after
    /// each heartbeat response. A follower that was busy, for example starting up, responds to hundreds of heartbeats
    /// at once.
    fn drop_repeated_probe(&mut self, follower: u64, position: usize) {
        let raft = &mut self.node.raft;
        let is_probing = raft.prs().get(follower).is_some_and(|progress| progress.state == ProgressState::Probe);
        let is_append = raft.msgs.get(position).is_some_and(|sent| sent.get_msg_type() == MessageType::MsgAppend);
        if is_probing && is_append && self.probed_at.insert(follower, self.ticks) == Some(self.ticks) {
            raft.msgs.remove(position);
        }
    }

    /// Proposes a command.
    pub fn propose(&mut self, command: Bytes, waiter: W) {
        self.proposals.push(waiter, Proposal::Command(command));
    }

    /// Proposes a membership change, or rejects it immediately if the current membership does not allow it.
    pub fn change(&mut self, change: ChangeRecord, waiter: W, out: &mut impl OutputSink<W>) {
        match self.members.check(&change) {
            Ok(()) => drop(self.proposals.push(waiter, Proposal::Change(change))),
            Err(refused) => out.respond(waiter, ReplicaReply::Change(Err(refused.into()))),
        }
    }

    /// Removes a member whose data was lost, so that another data directory can replace it under a new id. Only the
    /// leader does this, and only if it has not heard from the member for two election timeouts. A member that still
    /// sends messages is running, so it has not lost its data.
    pub fn replace(&mut self, id: u64, waiter: W, out: &mut impl OutputSink<W>) {
        let heard_at = self.heard_at.get(&id).copied().unwrap_or(0).max(self.followed_at);
        let is_unresponsive = self.ticks - heard_at >= 2 * self.settings.election_ticks as u64;
        let refused = match (self.is_leader() && !self.is_removed(), is_unresponsive) {
            (false, _) => EtcdError::NotLeader,
            (true, false) => EtcdError::MemberExists,
            (true, true) => {
                let member = MemberRecord { id, ..MemberRecord::default() };
                let change = ChangeRecord { kind: ChangeKind::Remove.into(), member: Some(member) };
                return self.change(change, waiter, out);
            }
        };
        out.respond(waiter, ReplicaReply::Change(Err(refused.into())));
    }

    /// Starts a linearizable read. It completes once this member has applied everything committed before the call.
    pub fn read(&mut self, waiter: W) {
        self.reads.push(waiter);
    }

    /// Records that a member cannot be reached at the moment.
    pub fn unreachable(&mut self, id: u64) {
        self.node.report_unreachable(id);
    }

    /// Records whether a snapshot has reached its receiver.
    pub fn snapshot_sent(&mut self, id: u64, arrived: bool) {
        self.node.report_snapshot(id, if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
    }

    /// Transfers the leadership to a voter.
    pub fn transfer_to(&mut self, id: u64) {
        self.node.transfer_leader(id);
    }

    /// Among the other voters that were active recently, the one that has replicated the most entries.
    #[must_use]
    pub fn best_successor(&self) -> Option<u64> {
        let followers = self
            .node
            .raft
            .prs()
            .iter()
            .filter(|(id, progress)| **id != self.id() && self.conf.voters.contains(id) && progress.recent_active);
        followers.max_by_key(|(id, progress)| (progress.matched, **id)).map(|(id, _)| *id)
    }

    /// Whether a learner is active, is receiving entries, and has at least 90% of the applied ones. Only the leader
    /// knows this.
    #[must_use]
    pub fn learner_is_ready(&self, id: u64) -> bool {
        let ready = |progress: &raft::Progress| {
            progress.recent_active
                && progress.state == ProgressState::Replicate
                && progress.matched.saturating_mul(10) >= self.applied.saturating_mul(9)
        };
        self.node.raft.prs().get(id).is_some_and(ready)
    }
}
