//! Replication metadata that the datastore persists, mostly as protobuf messages: members and membership changes,
//! proposal ids and sessions, snapshot headers, and the random numbers that identify data directories.
//!
//! A *proposal* is a command or membership change submitted to the Raft log. A member retries a proposal that may have
//! been lost, so the log can contain it twice. The member's *session* records which of its proposals were applied, so
//! that the duplicate is skipped. A proposal is *settled* once its member has responded to the caller or abandoned it.

use crate::machine;
use prost::Message as _;
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};

/// The stored form of a member.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberRecord {
    /// See [`machine::Member`].
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// See [`machine::Member`].
    #[prost(string, tag = "2")]
    pub name: String,
    /// See [`machine::Member`].
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    /// See [`machine::Member`].
    #[prost(string, repeated, tag = "4")]
    pub client_urls: Vec<String>,
    /// See [`machine::Member`].
    #[prost(bool, tag = "5")]
    pub is_learner: bool,
}

impl From<MemberRecord> for machine::Member {
    fn from(record: MemberRecord) -> Self {
        let MemberRecord { id, name, peer_urls, client_urls, is_learner } = record;
        Self { id, name, peer_urls, client_urls, is_learner }
    }
}

impl From<machine::Member> for MemberRecord {
    fn from(member: machine::Member) -> Self {
        let machine::Member { id, name, peer_urls, client_urls, is_learner } = member;
        Self { id, name, peer_urls, client_urls, is_learner }
    }
}

/// The stored form of Raft's configuration (`ConfState`).
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfRecord {
    /// Voting members.
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
    /// Non-voting members.
    #[prost(uint64, repeated, tag = "2")]
    pub learners: Vec<u64>,
    /// The voters of the previous configuration, during a joint consensus transition.
    #[prost(uint64, repeated, tag = "3")]
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners when the transition completes.
    #[prost(uint64, repeated, tag = "4")]
    pub learners_next: Vec<u64>,
    /// Whether Raft leaves joint consensus automatically, as soon as possible.
    #[prost(bool, tag = "5")]
    pub auto_leave: bool,
}

impl From<&ConfState> for ConfRecord {
    fn from(conf: &ConfState) -> Self {
        let ConfState { voters, learners, voters_outgoing, learners_next, auto_leave } = conf.clone();
        Self { voters, learners, voters_outgoing, learners_next, auto_leave }
    }
}

impl From<&ConfRecord> for ConfState {
    fn from(conf: &ConfRecord) -> Self {
        let ConfRecord { voters, learners, voters_outgoing, learners_next, auto_leave } = conf.clone();
        Self { voters, learners, voters_outgoing, learners_next, auto_leave }
    }
}

/// The proposals of one member that have been applied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SessionRecord {
    /// The member.
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    /// How many times the member has started. Proposal numbers restart from 1 in each epoch.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// All proposals before this number are settled.
    #[prost(uint64, tag = "3")]
    pub low_watermark: u64,
    /// The numbers of the applied proposals, starting at `low_watermark`.
    #[prost(uint64, repeated, tag = "4")]
    pub applied: Vec<u64>,
}

/// The header of a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotMeta {
    /// The cluster that the snapshot belongs to.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// The index of the last log entry that the snapshot includes.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// That entry's term.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The configuration as of that entry.
    #[prost(message, optional, tag = "4")]
    pub conf: Option<ConfRecord>,
    /// The members as of that entry.
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<MemberRecord>,
    /// The ids of removed members.
    #[prost(uint64, repeated, tag = "6")]
    pub removed: Vec<u64>,
    /// The applied proposals that may appear in the log a second time.
    #[prost(message, repeated, tag = "7")]
    pub sessions: Vec<SessionRecord>,
}

/// The random number that identifies a data directory, and the cluster's initial directories.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DirectoryRecord {
    /// The directory's random number. It is never 0.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The data directories of the cluster's initial members; empty until they are known.
    #[prost(message, repeated, tag = "2")]
    pub initial: Vec<InitialDirectory>,
}

/// The data directory that a member had when the cluster was bootstrapped.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct InitialDirectory {
    /// The member.
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    /// The directory's number.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// A membership change in the log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeRecord {
    /// The kind of change.
    #[prost(enumeration = "ChangeKind", tag = "1")]
    pub kind: i32,
    /// The member after the change; for a removal or a promotion only its id is used.
    #[prost(message, optional, tag = "2")]
    pub member: Option<MemberRecord>,
}

/// The kinds of [`ChangeRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ChangeKind {
    /// The kind is not set. Such a change is rejected.
    Unset = 0,
    /// A new member.
    Add = 1,
    /// A member leaves.
    Remove = 2,
    /// A member gets new peer addresses.
    Update = 3,
    /// A learner is promoted to voter.
    Promote = 4,
    /// A started member announces its name and client URLs.
    Publish = 5,
}

/// Identifies the proposal in a log entry. It is stored in the entry's context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposalId {
    /// The proposing member.
    pub member_id: u64,
    /// How many times that member has started.
    pub epoch: u64,
    /// The proposal's sequence number within the epoch, starting at 1.
    pub number: u64,
    /// All proposals before this number are settled: completed or abandoned.
    pub low_watermark: u64,
}

/// The type of an entry's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// A command for the state machine.
    Command,
    /// A [`ChangeRecord`].
    Change,
}

/// The length of an encoded [`ProposalId`]: one byte for the [`Payload`], and four numbers.
const CONTEXT_BYTES: usize = 33;

impl ProposalId {
    /// Encodes the id for an entry's context.
    #[must_use]
    pub fn encode(&self, payload: Payload) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(CONTEXT_BYTES);
        bytes.push(match payload {
            Payload::Command => 1,
            Payload::Change => 2,
        });
        for number in [self.member_id, self.epoch, self.number, self.low_watermark] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    /// Reads an entry's context; `None` for Raft's own entries.
    #[must_use]
    pub fn decode(context: &[u8]) -> Option<(Payload, Self)> {
        let (kind, numbers) = context.split_first()?;
        let payload = match kind {
            1 => Payload::Command,
            2 => Payload::Change,
            _ => return None,
        };
        let number = |index: usize| Some(u64::from_le_bytes(numbers.get(index * 8..index * 8 + 8)?.try_into().ok()?));
        let id = Self { member_id: number(0)?, epoch: number(1)?, number: number(2)?, low_watermark: number(3)? };
        (context.len() == CONTEXT_BYTES).then_some((payload, id))
    }
}

/// Records which proposals were applied, so that a proposal that is in the log twice takes effect only once. All
/// members have the same sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sessions {
    by_member: BTreeMap<u64, Session>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Session {
    epoch: u64,
    low_watermark: u64,
    /// Applied proposals from `low_watermark` on. There are few, because `low_watermark` rises to the member's oldest
    /// unsettled proposal.
    applied: BTreeSet<u64>,
}

impl Sessions {
    /// Marks a proposal as applied. Returns false if it must not be applied: it was applied before, its member has
    /// abandoned it, or a proposal from a later epoch of that member was applied.
    pub fn admit(&mut self, id: &ProposalId) -> bool {
        let session = self.by_member.entry(id.member_id).or_default();
        if id.epoch < session.epoch {
            return false;
        }
        if id.epoch > session.epoch {
            *session = Session { epoch: id.epoch, ..Session::default() };
        }
        if id.number < session.low_watermark || !session.applied.insert(id.number) {
            return false;
        }
        if id.low_watermark > session.low_watermark {
            session.low_watermark = id.low_watermark;
            session.applied = session.applied.split_off(&id.low_watermark);
        }

        true
    }

    /// Whether the proposal may have been applied. Within the session's epoch this is true for every number below
    /// `low_watermark`, because the session keeps no details about those proposals.
    #[must_use]
    pub fn was_admitted(&self, member_id: u64, epoch: u64, number: u64) -> bool {
        self.by_member.get(&member_id).is_some_and(|session| {
            session.epoch == epoch && (number < session.low_watermark || session.applied.contains(&number))
        })
    }

    /// Forgets a removed member. Its id is never reused.
    pub fn forget(&mut self, member_id: u64) {
        self.by_member.remove(&member_id);
    }

    /// The sessions for a snapshot.
    #[must_use]
    pub fn records(&self) -> Vec<SessionRecord> {
        let record = |(member_id, session): (&u64, &Session)| SessionRecord {
            member_id: *member_id,
            epoch: session.epoch,
            low_watermark: session.low_watermark,
            applied: session.applied.iter().copied().collect(),
        };
        self.by_member.iter().map(record).collect()
    }

    /// Restores the sessions from a snapshot.
    #[must_use]
    pub fn from_records(records: &[SessionRecord]) -> Self {
        let session = |record: &SessionRecord| {
            let applied = record.applied.iter().copied().collect();
            (record.member_id, Session { epoch: record.epoch, low_watermark: record.low_watermark, applied })
        };
        Self { by_member: records.iter().map(session).collect() }
    }
}

impl ChangeRecord {
    /// Encodes the change for an entry's data.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(epoch: u64, number: u64, low_watermark: u64) -> ProposalId {
        ProposalId { member_id: 1, epoch, number, low_watermark }
    }

    #[test]
    fn a_proposal_is_admitted_once() {
        let mut sessions = Sessions::default();
        let table = [
            (id(1, 1, 1), true, "the first"),
            (id(1, 1, 1), false, "the same again"),
            (id(1, 3, 1), true, "ahead of the second"),
            (id(1, 2, 1), true, "the second, late"),
            (id(1, 4, 3), true, "settles the first two"),
            (id(1, 2, 1), false, "the second again, behind the floor"),
            (id(1, 3, 1), false, "the third again, not behind the floor"),
            (id(1, 5, 9), true, "settles everything before the ninth"),
            (id(1, 8, 1), false, "was given up"),
            (id(2, 1, 1), true, "after a restart"),
            (id(1, 9, 1), false, "from before the restart"),
        ];
        for (id, admitted, what) in table {
            assert_eq!(sessions.admit(&id), admitted, "{what}");
            let copy = Sessions::from_records(&sessions.records());
            assert_eq!(copy, sessions, "{what}: through a snapshot");
        }
    }

    #[test]
    fn contexts_round_trip_and_unknown_ones_are_none() {
        let id = id(3, 4, 2);
        for payload in [Payload::Command, Payload::Change] {
            let bytes = id.encode(payload);
            assert_eq!(ProposalId::decode(&bytes), Some((payload, id)));
            for len in 0..bytes.len() {
                assert_eq!(ProposalId::decode(&bytes[..len]), None);
            }
        }
        assert_eq!(ProposalId::decode(&[9; 33]), None);
    }
}
