//! The interface between the datastore's Raft layer and its state machine. A replica drives a [`Machine`], and the etcd
//! API uses a [`Replicator`].

use crate::etcd_error::EtcdError;
use bytes::Bytes;
use std::future::Future;

/// A deterministic state machine. The replica's thread owns it, and readers have their own view of the state.
///
/// The same commands at the same indexes give the same state on every member. So the state must not depend on a clock,
/// randomness or threads.
pub trait Machine: Send + 'static {
    /// The index of the last command in the state; 0 for an empty state.
    fn applied(&self) -> u64;

    /// Applies the committed entry at `index`, which is greater than [`applied`](Machine::applied).
    ///
    /// An empty command changes only `applied`. The replica passes one for each entry that does not affect the state:
    /// the first entry of a new leader, a membership change, or a duplicate proposal. If this version cannot decode a
    /// command, the result is [`EtcdError::Corrupt`], the same on every member.
    fn apply(&mut self, index: u64, command: &[u8]) -> CommandOutcome;

    /// Called once after each series of `apply` calls, before their outcomes are delivered, so that watchers wake only
    /// once per batch.
    fn batch_applied(&mut self) {}

    /// Returns the whole state at `applied`, in chunks. The call itself is quick: the iterator encodes the chunks
    /// later, while the replica's thread continues.
    fn snapshot(&self) -> Box<dyn Iterator<Item = Bytes> + Send>;

    /// Replaces the state with that of a snapshot. If a chunk is invalid, the state stays unchanged.
    ///
    /// # Errors
    /// When a chunk cannot be read or is inconsistent with the preceding chunks.
    fn restore(&mut self, chunks: &mut dyn Iterator<Item = std::io::Result<Bytes>>) -> Result<(), RestoreError>;
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandOutcome {
    /// The store's revision after the command.
    pub revision: i64,
    /// The encoded response without its header, for a caller that waits on this member.
    pub result: Result<Bytes, EtcdError>,
}

/// Why a snapshot cannot replace the state.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A chunk cannot be read.
    #[error("read chunk {chunk} of the snapshot")]
    Read {
        /// The zero-based chunk index.
        chunk: u64,
        /// The cause.
        source: std::io::Error,
    },
    /// A chunk is malformed.
    #[error("snapshot chunk {chunk}: {problem}")]
    Malformed {
        /// The zero-based chunk index.
        chunk: u64,
        /// What is invalid, and what was expected.
        problem: String,
    },
}

/// The Raft operations that the etcd API needs. Clones share one replica.
pub trait Replicator: Clone + Send + Sync + 'static {
    /// Proposes `command`. Returns its outcome when it is committed and applied on this member. A follower forwards the
    /// command to the leader.
    fn propose(&self, command: Bytes) -> impl Future<Output = Result<CommandOutcome, ProposeError>> + Send;

    /// Returns when this member has applied everything that was committed before the call. The result is the applied
    /// index.
    fn read_index(&self) -> impl Future<Output = Result<u64, ProposeError>> + Send;

    /// Rewrites this member's log and snapshot files, so that deleted and compacted values are also erased from disk.
    /// Each new snapshot needs a new log entry. To get these entries, the replica proposes `_no_op`, a command that
    /// must have no effect.
    fn rewrite_files(&self, _no_op: Bytes) -> impl Future<Output = Result<(), ProposeError>> + Send {
        std::future::ready(Ok(()))
    }

    /// The replica's current status.
    fn status(&self) -> ReplicaStatus;

    /// How the disk has failed, if that has stopped the replica.
    fn disk_failure(&self) -> Option<&str> {
        None
    }

    /// The members as of the last applied change, sorted by id.
    fn members(&self) -> Vec<Member>;

    /// Changes the membership. Returns the resulting members and, if a member was added, its id.
    fn change_members(
        &self,
        change: MemberChange,
    ) -> impl Future<Output = Result<(Vec<Member>, Option<u64>), MemberError>> + Send;

    /// Transfers the leadership from this member to `target`.
    fn transfer_leadership(&self, target: u64) -> impl Future<Output = Result<(), MemberError>> + Send;
}

/// The status of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaStatus {
    /// The cluster's id.
    pub cluster_id: u64,
    /// This member's id.
    pub member_id: u64,
    /// The leader's id as known to this member; 0 if unknown.
    pub leader_id: u64,
    /// The Raft term.
    pub term: u64,
    /// The last index that this member knows to be committed.
    pub commit_index: u64,
    /// The last index that this member has applied.
    pub applied_index: u64,
    /// Whether this member is a non-voting learner.
    pub is_learner: bool,
    /// Size of the log on disk, in bytes.
    pub wal_bytes: u64,
    /// Size of the log and the newest snapshot on disk, in bytes.
    pub disk_bytes: u64,
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// The member's id. It is never reused after a removal.
    pub id: u64,
    /// The member's name; empty until the member has started.
    pub name: String,
    /// The addresses at which the other members reach this member.
    pub peer_urls: Vec<String>,
    /// The addresses for clients; empty until the member has started.
    pub client_urls: Vec<String>,
    /// Whether the member is a non-voting learner.
    pub is_learner: bool,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member, which gets a new id.
    Add {
        /// The addresses at which the other members reach this member.
        peer_urls: Vec<String>,
        /// Whether the member starts as a non-voting learner.
        is_learner: bool,
    },
    /// Removes a member. Its id is never reused.
    Remove {
        /// The member's id.
        id: u64,
    },
    /// Changes the addresses at which the other members reach a member.
    Update {
        /// The member's id.
        id: u64,
        /// The complete new list.
        peer_urls: Vec<String>,
    },
    /// Promotes a learner to voter.
    Promote {
        /// The learner's id.
        id: u64,
    },
}

/// Why a proposal or a read failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader. Nothing was proposed.
    #[error("no leader")]
    NoLeader,
    /// The leader has changed. The proposal may still take effect.
    #[error("leader changed")]
    LeaderChanged,
    /// Too many requests are queued. Nothing was proposed.
    #[error("too many proposals wait")]
    Busy,
    /// The command is too large for the log. Nothing was proposed.
    #[error("command is too large for the log")]
    TooLarge,
    /// The request timed out. The proposal may still take effect.
    #[error("timed out")]
    Timeout,
    /// The replica has stopped. The proposal may still take effect.
    #[error("replica stopped")]
    Stopped,
}

impl From<ProposeError> for EtcdError {
    fn from(error: ProposeError) -> EtcdError {
        match error {
            ProposeError::NoLeader => EtcdError::NoLeader,
            ProposeError::LeaderChanged => EtcdError::LeaderChanged,
            ProposeError::Busy => EtcdError::TooManyRequests,
            ProposeError::TooLarge => EtcdError::RequestTooLarge,
            ProposeError::Timeout => EtcdError::Timeout,
            ProposeError::Stopped => EtcdError::Stopped,
        }
    }
}

/// Why a membership change or leadership transfer failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// The request is not allowed with the current membership. The reason comes from etcd's error table.
    #[error(transparent)]
    Rejected(#[from] EtcdError),
    /// The request could not be proposed, or there was no response.
    #[error("change the membership")]
    Propose(#[from] ProposeError),
}
