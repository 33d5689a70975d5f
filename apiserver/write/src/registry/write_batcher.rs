//! Batches the writes of many callers into one datastore transaction (group commit).
//!
//! A transaction costs a request, a log entry, a wake-up and a response, whether it writes one object or a hundred. So
//! while a transaction is in flight, new writes wait, and the next transaction takes all of them. There is no timer: a
//! write that comes while no transaction is in flight is sent immediately.
//!
//! A [`StoreTransaction`] is one caller's write (a *part*), with its *guards*: the keys that must be unchanged for it
//! to succeed. The transaction has a branch for each part ([`Storage::txn_each`]), so a failed guard stops only its own
//! part. The parts of one transaction do not affect each other's keys, see [`plan`].

use std::{
    collections::{HashSet, VecDeque},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use minipod_apiserver_storage::{CommitOutcome, KeyWrite, Storage, StoreError, StoreTransaction};
use minipod_component_base::{
    lock,
    metrics::{Counter, Registry as Metrics},
};
use tokio::sync::oneshot;

/// Maximum number of bytes of keys and values in one transaction: half of etcd's limit for a request. The other half is
/// for the encoding around them. A larger write is sent alone.
const LIMIT_BYTES: usize = 768 * 1024;

/// How many waiting writes are considered for one transaction, as a multiple of [`Storage::max_ops`]. This is enough to
/// skip many writes of the same key, and it limits the search.
const LOOKAHEAD_FACTOR: usize = 4;

/// When a transaction finishes, writes that have been queued for longer than this fail without being written.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Batches writes into transactions. There is one per server.
pub struct WriteBatcher {
    storage: Storage,
    queue: Mutex<Queue>,
    transactions: Arc<Counter>,
    writes: Arc<Counter>,
}

/// The waiting writes. Their number is limited by the number of open calls, because each call has one write at a time.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueuedWrite>,
    /// Whether a task sends transactions. There is only one, so all writes that arrive while the datastore syncs go
    /// into the next transaction, and share its fixed cost.
    is_running: bool,
}

struct QueuedWrite {
    part: StoreTransaction,
    since: Instant,
    reply: oneshot::Sender<Result<CommitOutcome, StoreError>>,
}

impl WriteBatcher {
    /// Writes go into `storage`.
    pub fn new(storage: Storage, metrics: &Metrics) -> Arc<WriteBatcher> {
        let transactions =
            metrics.counter("minipod_write_transactions_total", &[], "Transactions that writes of objects went in.");
        let writes = metrics.counter("minipod_writes_total", &[], "Writes of objects that went to the datastore.");

        Arc::new(WriteBatcher { storage, queue: Mutex::default(), transactions, writes })
    }

    /// Writes a part if all its guards hold, and otherwise nothing of it. If the caller is dropped before the part has
    /// been sent to the datastore, nothing is written.
    ///
    /// # Errors
    /// Same as [`Storage::txn`].
    pub async fn txn(self: &Arc<WriteBatcher>, mut part: StoreTransaction) -> Result<CommitOutcome, StoreError> {
        if part.writes_secret() {
            // Secrets are encrypted here, because every write of an object passes through this function. The future is
            // boxed, so that it does not enlarge the writes of other kinds.
            Box::pin(self.storage.encrypt(&mut part)).await?;
        }

        let (reply, outcome) = oneshot::channel();
        let was_idle = {
            let mut queue = lock(&self.queue);
            queue.waiting.push_back(QueuedWrite { part, since: Instant::now(), reply });
            !std::mem::replace(&mut queue.is_running, true)
        };
        if was_idle {
            // Use a separate task, so that other callers' writes continue if this caller is dropped.
            tokio::spawn(Arc::clone(self).run());
        }

        outcome.await.unwrap_or_else(|_| {
            let detail = "this server is going down".to_owned();
            Err(StoreError::Uncertain { operation: "write", detail })
        })
    }

    /// Sends one transaction after the other, until no write waits.
    async fn run(self: Arc<WriteBatcher>) {
        while let Some(batch) = self.next() {
            self.transactions.increment();
            self.writes.add(batch.len() as u64);
            self.send_batch(batch).await;
        }
    }

    /// Takes the writes of the next transaction out of the queue. Returns `None` if no write waits, and then marks this
    /// task as stopped.
    fn next(&self) -> Option<Vec<QueuedWrite>> {
        let mut queue = lock(&self.queue);
        let now = Instant::now();

        queue.waiting.retain(|waiting| !waiting.reply.is_closed());
        while let Some(late) = queue.waiting.pop_front_if(|oldest| now.duration_since(oldest.since) > QUEUE_TIMEOUT) {
            let detail = format!("the writes before it took longer than {} s", QUEUE_TIMEOUT.as_secs());
            drop(late.reply.send(Err(StoreError::Unavailable { operation: "write", detail })));
        }

        let chosen = plan(queue.waiting.iter().map(|waiting| &waiting.part), self.storage.max_ops());
        if chosen.is_empty() {
            queue.is_running = false;
            return None;
        }

        let scanned = chosen.last().map_or(0, |last| last + 1);
        let mut chosen = chosen.into_iter().peekable();
        let mut batch = Vec::with_capacity(chosen.len());
        let mut skipped = Vec::new();
        for (position, waiting) in queue.waiting.drain(..scanned).enumerate() {
            if chosen.next_if_eq(&position).is_some() { batch.push(waiting) } else { skipped.push(waiting) }
        }

        for waiting in skipped.into_iter().rev() {
            queue.waiting.push_front(waiting);
        }
        Some(batch)
    }

    async fn send_batch(&self, batch: Vec<QueuedWrite>) {
        let (parts, replies): (Vec<StoreTransaction>, Vec<_>) =
            batch.into_iter().map(|waiting| (waiting.part, waiting.reply)).unzip();

        let result = match <[StoreTransaction; 1]>::try_from(parts) {
            Ok([part]) => self.storage.txn(part.guards, part.writes).await.map(|outcome| vec![outcome]),
            Err(parts) => match self.storage.txn_each(&parts).await {
                Err(error) if error.may_be_caused_by_one_write() => {
                    return self.send_individually(parts, replies).await;
                }
                result => result,
            },
        };

        match result {
            // `send` fails only if the caller no longer waits.
            Ok(outcomes) => {
                for (reply, outcome) in replies.into_iter().zip(outcomes) {
                    drop(reply.send(Ok(outcome)));
                }
            }
            Err(error) => {
                for reply in replies {
                    drop(reply.send(Err(error.clone())));
                }
            }
        }
    }

    /// Sends the parts one by one after the datastore has refused them together and written nothing. Now only the part
    /// that caused the rejection fails.
    async fn send_individually(
        &self,
        parts: Vec<StoreTransaction>,
        replies: Vec<oneshot::Sender<Result<CommitOutcome, StoreError>>>,
    ) {
        for (part, reply) in parts.into_iter().zip(replies) {
            self.transactions.increment();
            drop(reply.send(self.storage.txn(part.guards, part.writes).await));
        }
    }
}

/// Positions of the parts that go into the next transaction, in order. The first part is always among them.
///
/// All guards see the state before the transaction. The result must be the same as if the parts were written one after
/// the other. So no part may write a key that another part compares or writes. Such a part waits for the next
/// transaction.
fn plan<'a>(parts: impl Iterator<Item = &'a StoreTransaction>, max_ops: usize) -> Vec<usize> {
    let mut chosen = Vec::new();
    let mut bytes = 0;
    let mut largest = 0;
    let mut compared = HashSet::new();
    let mut written = HashSet::new();

    for (position, part) in parts.take(max_ops * LOOKAHEAD_FACTOR).enumerate() {
        let ops = part.guards.len().max(part.writes.len()).max(largest);
        let bytes_with = bytes + size(part);

        // The datastore's limit counts one operation for each part, and the operations of the largest part.
        if !chosen.is_empty() && (chosen.len() + 1 + ops > max_ops || bytes_with > LIMIT_BYTES) {
            break;
        }

        let writes = || part.writes.iter().map(key);
        let guards = || part.guards.iter().map(|guard| guard.key.as_slice());
        if guards().any(|key| written.contains(key))
            || writes().any(|key| written.contains(key) || compared.contains(key))
        {
            continue;
        }

        written.extend(writes());
        compared.extend(guards());
        chosen.push(position);
        bytes = bytes_with;
        largest = ops;
    }

    chosen
}

fn key(write: &KeyWrite) -> &[u8] {
    match write {
        KeyWrite::Put(key, _) | KeyWrite::Delete(key) => key,
    }
}

fn size(part: &StoreTransaction) -> usize {
    // The request has the key of a guard twice: to compare it, and to read it if the guard does not hold.
    let guards: usize = part.guards.iter().map(|guard| 2 * guard.key.len()).sum();
    guards + part.writes.iter().map(write_size).sum::<usize>()
}

fn write_size(write: &KeyWrite) -> usize {
    match write {
        KeyWrite::Put(key, value) => key.len() + value.len(),
        KeyWrite::Delete(key) => key.len(),
    }
}

#[cfg(test)]
#[path = "write_batcher_tests.rs"]
mod tests;
