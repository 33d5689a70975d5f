//! The datastore's state machine, which applies Raft log commands to the keys and leases, and [`SharedState`], through
//! which other threads read them. One of those threads is the *watch hub*, which sends changes to watching clients.

use crate::etcd_error::EtcdError;
use crate::lease::{Lease, MAX_TTL_S, MIN_TTL_S};
use crate::machine::{CommandOutcome, Machine, RestoreError};
use crate::mvcc::{RangeResult, Restore, Scan, Store};
use crate::wire::{self, Compaction, DecodeError, DeleteRange, Put, Range, Txn};
use bytes::{BufMut, Bytes, BytesMut};
use minipod_component_base::lock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread::Thread;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Number of keys that a read visits before it releases the lock for writers. This takes well under a millisecond.
const KEYS_PER_STEP: usize = 2_048;

/// The kinds of commands in the log. A command is one byte for its kind, then its body. The body is either a request
/// exactly as the client encoded it, or a list of 64-bit numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum CommandKind {
    /// A `PutRequest`.
    Put = 1,
    /// A `DeleteRangeRequest`.
    DeleteRange = 2,
    /// A `TxnRequest`.
    Txn = 3,
    /// A `CompactionRequest`.
    Compact = 4,
    /// A lease's id and time to live.
    LeaseGrant = 5,
    /// A lease's id.
    LeaseRevoke = 6,
    /// A lease's id.
    LeaseRenew = 7,
    /// Ids of expired leases, each with its epoch. A renewal changes the epoch, so the command skips a lease that was
    /// renewed in the meantime.
    LeaseExpire = 8,
    /// Ids of leases, each with its remaining seconds. For the first pair, see
    /// [`crate::lease::DueLeases::checkpoint_numbers`].
    LeaseCheckpoint = 9,
    /// Three numbers: 1 to raise an etcd alarm or 0 to clear it, the member's id, and the alarm type, such as NOSPACE.
    Alarm = 10,
}

/// Encodes a command whose body is a client request.
pub fn request_command(kind: CommandKind, request: &[u8]) -> Bytes {
    let mut command = BytesMut::with_capacity(request.len() + 1);
    command.put_u8(kind as u8);
    command.put_slice(request);
    command.freeze()
}

/// A command that changes nothing, not even the revision: an empty transaction.
#[must_use]
pub fn no_op_command() -> Bytes {
    request_command(CommandKind::Txn, &[])
}

/// Encodes a command whose body is a list of integers.
pub fn number_command(kind: CommandKind, numbers: impl IntoIterator<Item = i64>) -> Bytes {
    let mut command = BytesMut::new();
    command.put_u8(kind as u8);
    for number in numbers {
        command.put_i64(number);
    }
    command.freeze()
}

fn numbers<const N: usize>(body: &[u8]) -> Result<impl Iterator<Item = [i64; N]>, DecodeError> {
    let (chunks, rest) = body.as_chunks::<8>();
    let (groups, left) = chunks.as_chunks::<N>();
    if !rest.is_empty() || !left.is_empty() {
        return Err(DecodeError { message: "command", problem: "its numbers are incomplete" });
    }
    Ok(groups.iter().map(|group| group.map(i64::from_be_bytes)))
}

/// The MVCC store behind a lock, shared between the state machine and reader threads.
#[derive(Debug, Default)]
pub struct SharedState {
    store: RwLock<Store>,
    /// The watch hub's thread. The state machine wakes it after each batch of applied commands.
    hub: OnceLock<Thread>,
    /// How many times a snapshot has replaced the state.
    restores: AtomicU64,
    /// The size of the state, for callers that must not wait for a lock.
    bytes: AtomicU64,
    /// Wakes the *feeds*, which read the revision log in this process, after each batch of applied commands.
    changed: Notify,
    /// The next revision that each feed will read.
    feeds: Mutex<Vec<Arc<AtomicI64>>>,
}

impl SharedState {
    /// Locks the state for reading. Callers must release the lock quickly, because the next write waits for it.
    pub fn read(&self) -> RwLockReadGuard<'_, Store> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Store> {
        self.store.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a range. A long read releases the lock between its steps so that writers can run, but still sees only one
    /// revision.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`] or [`EtcdError::FutureRevision`].
    pub fn range(&self, request: &Range<'_>) -> Result<RangeResult, EtcdError> {
        let mut scan = Scan::default();
        loop {
            // The lock is released at the end of this statement.
            let scanned = self.read().scan(request, &mut scan, KEYS_PER_STEP);
            match scanned {
                Ok(true) => return Ok(scan.finish(request)),
                Ok(false) => {}
                // The revision was compacted between two steps. This reads the range again, in one step.
                Err(EtcdError::Compacted) => return self.read().range(request),
                Err(refused) => return Err(refused),
            }
        }
    }

    /// The size of the state for the quota, see [`Store::bytes`].
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// How many times a snapshot has replaced the state.
    pub fn restores(&self) -> u64 {
        self.restores.load(Ordering::Acquire)
    }

    /// Frees up to `max_versions` compacted versions. Returns whether there are more. If there is a watch hub, only the
    /// hub may do this, see [`Store::sweep`].
    pub fn sweep(&self, max_versions: usize) -> bool {
        let mut store = self.write();
        let more = store.sweep(max_versions);
        self.update_size(&store);
        more
    }

    /// Compresses at least `min_bytes` of versions that are no longer current, or nothing if there are fewer such
    /// bytes. Returns whether anything was compressed. Only the thread that calls [`Self::sweep`] may do this, because
    /// no version may be freed meanwhile.
    pub fn compress(&self, min_bytes: usize) -> bool {
        let restores = self.restores();
        let Some(chosen) = self.read().to_compress(min_bytes) else { return false };
        let compressed = chosen.compress();
        let mut store = self.write();
        // If a snapshot has replaced the state, the versions are gone.
        if self.restores() == restores {
            store.put_compressed(compressed);
        }
        true
    }

    /// Updates the size for [`Self::bytes`]. Call this after every state change.
    pub(crate) fn update_size(&self, store: &Store) {
        self.bytes.store(store.bytes(), Ordering::Relaxed);
    }

    /// Completes at the first change after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Registers a feed that reads from revision `next` on. Compacted versions stay in memory until it has read them.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`].
    pub(crate) fn add_feed(&self, next: i64) -> Result<Arc<AtomicI64>, EtcdError> {
        // The lock keeps out a compaction between the check and the registration.
        let store = self.read();
        if next < store.compacted() {
            return Err(EtcdError::Compacted);
        }

        let position = Arc::new(AtomicI64::new(next));
        lock(&self.feeds).push(Arc::clone(&position));
        Ok(position)
    }

    /// Undoes [`Self::add_feed`].
    pub(crate) fn remove_feed(&self, position: &Arc<AtomicI64>) {
        lock(&self.feeds).retain(|known| !Arc::ptr_eq(known, position));
        self.wake();
    }

    /// The number of feeds.
    pub(crate) fn feeds(&self) -> usize {
        lock(&self.feeds).len()
    }

    /// Whether a feed has yet to read a revision before this one.
    pub(crate) fn has_feed_before(&self, revision: i64) -> bool {
        lock(&self.feeds).iter().any(|next| next.load(Ordering::Acquire) < revision)
    }

    /// Wakes all readers of the revision log.
    fn announce_change(&self) {
        self.changed.notify_waiters();
        self.wake();
    }

    /// Sets the thread to wake when the state changes. Only the first call has an effect.
    pub fn wake_with(&self, thread: Thread) {
        let _ = self.hub.set(thread);
    }

    /// Wakes the watch hub.
    pub fn wake(&self) {
        if let Some(thread) = self.hub.get() {
            thread.unpark();
        }
    }
}

/// The store as a [`Machine`].
#[derive(Debug, Default)]
pub struct StateMachine {
    shared: Arc<SharedState>,
}

impl StateMachine {
    /// An empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Activates a deliberate bug: leases that were renewed in time expire anyway.
    #[cfg(feature = "injected-bugs")]
    pub fn expire_early(&mut self) {
        self.shared.write().expires_early = true;
    }

    /// The view of the state for its readers.
    pub fn shared(&self) -> Arc<SharedState> {
        Arc::clone(&self.shared)
    }
}

impl Machine for StateMachine {
    fn applied(&self) -> u64 {
        self.shared.read().applied()
    }

    fn apply(&mut self, index: u64, command: &[u8]) -> CommandOutcome {
        let mut store = self.shared.write();
        store.set_applied(index);
        let mut body = Vec::new();
        let result = apply(&mut store, command, &mut body).map(|()| Bytes::from(body));
        // The log is replayed before the watch hub starts, and may hold far more versions than fit into memory.
        if self.shared.hub.get().is_none() && command.first() == Some(&(CommandKind::Compact as u8)) {
            store.sweep(usize::MAX);
        }
        self.shared.update_size(&store);
        CommandOutcome { revision: store.revision(), result }
    }

    fn batch_applied(&mut self) {
        self.shared.announce_change();
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Bytes> + Send> {
        Box::new(self.shared.read().snapshot())
    }

    fn restore(&mut self, chunks: &mut dyn Iterator<Item = std::io::Result<Bytes>>) -> Result<(), RestoreError> {
        let mut restore = Restore::default();
        let mut next = 0;
        for (chunk, bytes) in (0..).zip(chunks) {
            let bytes = bytes.map_err(|source| RestoreError::Read { chunk, source })?;
            restore.chunk(&bytes).map_err(|problem| RestoreError::Malformed { chunk, problem })?;
            next = chunk + 1;
        }

        let store = restore.finish().map_err(|problem| RestoreError::Malformed { chunk: next, problem })?;
        let mut state = self.shared.write();
        let old = std::mem::replace(&mut *state, store);
        self.shared.update_size(&state);

        // The counter is incremented while the lock is still held. Otherwise the watch hub could mistake the new state
        // for a continuation of the old state.
        self.shared.restores.fetch_add(1, Ordering::Release);
        drop(state);
        self.shared.announce_change();

        // Frees the old state after the lock is released, because this takes a while if the state is large.
        drop(old);
        Ok(())
    }
}

/// Applies one command to the state. Appends the fields of the response to `out`.
fn apply(store: &mut Store, command: &[u8], out: &mut Vec<u8>) -> Result<(), EtcdError> {
    let Some((&kind, body)) = command.split_first() else { return Ok(()) };
    match apply_kind(store, kind, body, out) {
        Ok(result) => result,
        Err(malformed) => {
            tracing::error!(kind, %malformed, "the log holds a command that this version cannot read");
            Err(EtcdError::Corrupt)
        }
    }
}

/// `kind` is the number of a [`CommandKind`]. The outer error means that the command is unreadable. The inner error
/// means that the request is rejected.
fn apply_kind(
    store: &mut Store,
    kind: u8,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<Result<(), EtcdError>, DecodeError> {
    Ok(match kind {
        1 => {
            let put = Put::decode(body)?;
            if store.has_no_space_alarm() { Err(EtcdError::NoSpace) } else { store.apply_put(&put, out) }
        }
        2 => store.apply_delete(&DeleteRange::decode(body)?, out),
        3 => {
            let txn = Txn::decode(body)?;
            if store.has_no_space_alarm() && txn.puts() { Err(EtcdError::NoSpace) } else { store.apply_txn(&txn, out) }
        }
        4 => store.compact(Compaction::decode(body)?.revision),
        5 => numbers(body)?.try_for_each(|[id, ttl]| grant(store, id, ttl, out)),
        6 => numbers(body)?.try_for_each(|[id]| revoke(store, id)),
        7 => {
            for [id] in numbers(body)? {
                // The response for an unknown lease has a time to live of 0.
                let ttl = store.leases.renew(id).unwrap_or(0);
                wire::put_int(out, 2, id);
                wire::put_int(out, 3, ttl);
            }
            Ok(())
        }
        8 => {
            expire(store, numbers(body)?);
            Ok(())
        }
        9 => {
            store.leases.checkpoint(numbers(body)?);
            Ok(())
        }
        10 => {
            for [raised, member, kind] in numbers(body)? {
                let kind = kind as i32;
                if store.set_alarm(member as u64, kind, raised != 0) {
                    wire::put_nested(out, 2, |out| {
                        wire::put_int(out, 1, member);
                        wire::put_int(out, 2, kind.into());
                    });
                }
            }
            Ok(())
        }
        _ => return Err(DecodeError { message: "command", problem: "its kind is unknown" }),
    })
}

fn grant(store: &mut Store, id: i64, ttl: i64, out: &mut Vec<u8>) -> Result<(), EtcdError> {
    if store.has_no_space_alarm() {
        return Err(EtcdError::NoSpace);
    }
    if id == 0 {
        return Err(EtcdError::LeaseNotFound);
    }
    if ttl > MAX_TTL_S {
        return Err(EtcdError::LeaseTtlTooLarge);
    }
    if store.leases.get(id).is_some() {
        return Err(EtcdError::LeaseExists);
    }

    let ttl = ttl.max(MIN_TTL_S);
    store.leases.insert(id, Lease { ttl, ..Lease::default() });
    wire::put_int(out, 2, id);
    wire::put_int(out, 3, ttl);
    Ok(())
}

fn revoke(store: &mut Store, id: i64) -> Result<(), EtcdError> {
    let lease = store.leases.remove(id).ok_or(EtcdError::LeaseNotFound)?;
    store.remove_all(lease.keys.into_iter());
    Ok(())
}

/// Removes expired leases, with all their keys in one revision. A lease with a new epoch was renewed in the meantime
/// and is kept.
fn expire(store: &mut Store, leases: impl Iterator<Item = [i64; 2]>) {
    let mut keys = std::collections::BTreeSet::new();
    for [id, epoch] in leases {
        let is_expired = store.leases.get(id).is_some_and(|lease| lease.epoch == epoch as u64);
        #[cfg(feature = "injected-bugs")]
        let is_expired = is_expired || store.expires_early;
        if is_expired && let Some(mut lease) = store.leases.remove(id) {
            keys.append(&mut lease.keys);
        }
    }

    store.remove_all(keys.into_iter());
}
