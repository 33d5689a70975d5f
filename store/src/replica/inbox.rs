//! The input queue of the `store-replica` thread, which drives Raft. The thread drains all queued inputs together and
//! writes their entries with one sync (group commit).

use super::{ReplicaReply, SnapshotDone, StoredFiles};
use crate::machine::ProposeError;
use crate::records::ChangeRecord;
use crate::snapshot::SnapshotError;
use bytes::Bytes;
use raft::eraftpb::Message;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The channel to a caller that waits for a response.
pub type Waiter = oneshot::Sender<ReplicaReply>;

/// Work for the replica's thread.
#[derive(Debug)]
pub enum Input {
    /// A command to propose.
    Propose(Bytes, Waiter),
    /// A membership change to propose.
    Change(ChangeRecord, Waiter),
    /// A member to remove because its data was lost.
    Replace(u64, Waiter),
    /// A read that waits until this member has applied everything that is committed.
    Read(Waiter),
    /// A request to rewrite the log and snapshot files, so that deleted data is erased from disk. The response is a
    /// [`ReplicaReply::Read`] with the log index that [`super::Core::rewrite_files`] returns.
    RewriteFiles(Waiter),
    /// A request for the list of files that the next start needs.
    ListFiles(oneshot::Sender<StoredFiles>),
    /// A request for an early snapshot, see [`super::Core::request_checkpoint`].
    Checkpoint,
    /// A message from another member.
    Message(Message),
    /// A member that cannot be reached.
    Unreachable(u64),
    /// A member, and whether the snapshot that was sent to it has arrived.
    SnapshotSent(u64, bool),
    /// The result of writing a snapshot.
    SnapshotDone(Result<SnapshotDone, SnapshotError>),
    /// The member that should become the leader.
    Transfer(u64),
    /// A request to shut down.
    Stop,
}

/// Maximum number of queued requests. Additional requests are rejected. etcd's limit is 5,000.
const MAX_WAITING: usize = 8_192;
/// Maximum total size of queued commands, in bytes.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// Limits on queued peer messages: their count, and the total size of their entries. Excess messages are dropped, and
/// Raft resends them.
const MAX_MESSAGES: usize = 4_096;
const MAX_MESSAGE_BYTES: usize = 256 << 20;

#[derive(Debug, Default)]
struct Waiting {
    inputs: Vec<Input>,
    proposals: usize,
    bytes: usize,
    messages: usize,
    message_bytes: usize,
    closed: bool,
}

/// The queue.
#[derive(Debug, Default)]
pub struct Inbox {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an input without checking the limits. The thread is woken only if the queue was empty, since it drains all
    /// inputs at once.
    fn push(&self, mut waiting: MutexGuard<'_, Waiting>, input: Input) {
        let was_empty = waiting.inputs.is_empty();
        waiting.inputs.push(input);
        drop(waiting);
        if was_empty {
            self.arrived.notify_one();
        }
    }

    /// Adds a request with a waiter: a proposal, a membership change or a read.
    ///
    /// # Errors
    /// When the queue is full, or the replica has stopped.
    pub fn request(&self, input: Input) -> Result<(), ProposeError> {
        let bytes = if let Input::Propose(command, _) = &input { command.len() } else { 0 };
        let mut waiting = self.lock();
        if waiting.closed {
            return Err(ProposeError::Stopped);
        }
        if waiting.proposals >= MAX_WAITING || waiting.bytes + bytes > MAX_WAITING_BYTES {
            return Err(ProposeError::Busy);
        }

        waiting.proposals += 1;
        waiting.bytes += bytes;
        self.push(waiting, input);
        Ok(())
    }

    /// Adds a message from another member, or drops it if too many are queued.
    pub fn deliver(&self, message: Message) {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        let mut waiting = self.lock();
        if waiting.closed || waiting.messages >= MAX_MESSAGES || waiting.message_bytes + bytes > MAX_MESSAGE_BYTES {
            return;
        }
        waiting.messages += 1;
        waiting.message_bytes += bytes;
        self.push(waiting, Input::Message(message));
    }

    /// Enqueues an input that must not be lost, so the queue's limits do not apply. Does nothing if the queue is
    /// closed.
    pub fn notify(&self, input: Input) {
        let waiting = self.lock();
        if !waiting.closed {
            self.push(waiting, input);
        }
    }

    /// Moves all queued inputs into `inputs`, which must be empty. If there are none, it blocks until one arrives or
    /// the deadline `until` passes.
    pub fn take(&self, inputs: &mut Vec<Input>, until: Instant) {
        let mut waiting = self.lock();
        while waiting.inputs.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            if left == Duration::ZERO {
                break;
            }
            waiting = self.arrived.wait_timeout(waiting, left).unwrap_or_else(PoisonError::into_inner).0;
        }

        std::mem::swap(&mut waiting.inputs, inputs);
        (waiting.proposals, waiting.bytes) = (0, 0);
        (waiting.messages, waiting.message_bytes) = (0, 0);
    }

    /// Closes the queue and returns the remaining inputs.
    pub fn close(&self) -> Vec<Input> {
        let mut waiting = self.lock();
        waiting.closed = true;
        std::mem::take(&mut waiting.inputs)
    }
}
