//! Submits a replica's pending proposals and reads to Raft. A *proposal* is a command or membership change for the log.
//! Outstanding proposals are resubmitted to each new leader. A read *round* is one `ReadIndex` request for the leader's
//! commit index, which serves all waiting linearizable reads. Proposals and rounds are tagged with the member's
//! *epoch*, which increases on every restart.

use super::core::Core;
use super::members;
use super::pending::Proposal;
use crate::machine::Machine;
use crate::records::{Payload, ProposalId};
use raft::eraftpb::{Entry, Message, MessageType};

/// Maximum total size of the commands passed to Raft in one message, in bytes. The last command in a message may exceed
/// this limit.
const BATCH_BYTES: usize = 4 << 20;

impl<M: Machine, W> Core<M, W> {
    /// Passes pending work to Raft: the proposals that were not yet submitted to the current leader, and a round of
    /// reads.
    pub(super) fn submit_to_raft(&mut self) {
        let leader = self.node.raft.leader_id;
        let term_and_leader = (self.node.raft.term, leader);
        if term_and_leader != self.leader_seen {
            self.leader_seen = term_and_leader;
            self.reads.give_up_round();
        }
        if leader == 0 || self.is_removed() {
            return;
        }

        self.submit_proposals(term_and_leader);
        // Raft drops a read until the leader has committed an entry of its term. The retry would only come several
        // ticks later.
        let is_too_early = leader == self.id() && !self.node.raft.commit_to_current_term();
        if !is_too_early && let Some(round) = self.reads.begin_round() {
            #[cfg(feature = "injected-bugs")]
            if self.settings.injected_bug == Some(super::InjectedBug::StaleRead) {
                return self.reads.confirm(round, self.applied);
            }
            let id = ProposalId { member_id: self.id(), epoch: self.state.epoch, number: round, low_watermark: 0 };
            self.node.read_index(id.encode(Payload::Command));
        }
    }

    /// Submits the proposals that were not yet submitted to this leader in this term. The commands share one message,
    /// and those that do not fit wait for the next call.
    fn submit_proposals(&mut self, term_and_leader: (u64, u64)) {
        let member_id = self.id();
        let epoch = self.state.epoch;
        let low_watermark = self.proposals.low_watermark();
        let mut batch = Vec::new();
        let mut bytes = 0;

        for (number, pending) in self.proposals.iter_mut() {
            if pending.submitted_to.is_some_and(|before| before == term_and_leader) {
                continue;
            }

            let id = ProposalId { member_id, epoch, number, low_watermark };
            match &pending.proposal {
                Proposal::Command(command) => {
                    if bytes > BATCH_BYTES {
                        break;
                    }
                    bytes += command.len();
                    let context = id.encode(Payload::Command);
                    batch.push(Entry { data: command.to_vec(), context, ..Entry::default() });
                }
                Proposal::Change(change) => {
                    let context = id.encode(Payload::Change);
                    let result = match members::conf_change(change) {
                        Some(conf_change) => self.node.propose_conf_change(context, conf_change),
                        None => self.node.propose(context, change.to_bytes()),
                    };
                    if result.is_err() {
                        continue;
                    }
                }
            }
            (pending.submitted_to, pending.submitted_ticks) = (Some(term_and_leader), 0);
        }

        if batch.is_empty() {
            return;
        }

        let mut message = Message { from: member_id, entries: batch, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        if self.node.step(message).is_err() {
            // Raft rejects the proposals if too much is uncommitted or the leadership is being transferred. Clearing
            // `submitted_to` makes the next call submit them again.
            for (_, pending) in self.proposals.iter_mut() {
                if matches!(pending.proposal, Proposal::Command(_))
                    && pending.submitted_to == Some(term_and_leader)
                    && pending.submitted_ticks == 0
                {
                    pending.submitted_to = None;
                }
            }
        }
    }
}
