//! A queue of keys that need work. A key is in the queue at most once, and at most one worker holds it at a time. A key
//! may have a delay, which grows while its job keeps failing.
//!
//! The queue holds keys, not jobs: a worker reads the current state of the key's object. So the queue never has more
//! entries than there are objects, and the API server limits the number of objects.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use minipod_component_base::backoff::Backoff;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A queue of keys. Clones share it.
#[derive(Debug)]
pub struct WorkQueue<K> {
    shared: Arc<Shared<K>>,
}

impl<K> Clone for WorkQueue<K> {
    fn clone(&self) -> WorkQueue<K> {
        WorkQueue { shared: Arc::clone(&self.shared) }
    }
}

#[derive(Debug)]
struct Shared<K> {
    core: Mutex<Core<K>>,
    /// Wakes a waiting worker when a key may be due earlier than the worker expects.
    changed: Notify,
}

/// A key held by one worker. Dropping the job is the same as [`Job::done`].
#[derive(Debug)]
pub struct Job<K: Clone + Eq + Hash> {
    key: K,
    shared: Arc<Shared<K>>,
    outcome: Outcome,
}

/// How a job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The job succeeded. The key's back-off starts over.
    Done,
    /// The job has not failed, but a worker gets the key again after this delay.
    Again(Duration),
    /// The job failed. A worker gets the key again after the key's back-off.
    Failed,
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// Creates an empty queue. A key whose job fails waits for up to `first`. The wait doubles with each additional
    /// failure, up to `limit`.
    #[must_use]
    pub fn new(first: Duration, limit: Duration) -> WorkQueue<K> {
        let core =
            Core { due: BTreeMap::new(), entries: HashMap::new(), sequence: 0, backoff: Backoff::new(first, limit) };
        WorkQueue { shared: Arc::new(Shared { core: Mutex::new(core), changed: Notify::new() }) }
    }

    /// Adds a key that needs work now. If the key is already queued, it becomes due now. If a worker holds the key, it
    /// becomes due again after that job.
    pub fn add(&self, key: K) {
        self.add_after(key, Duration::ZERO);
    }

    /// Adds a key that needs work after `wait`. If the key is already due before then, nothing changes.
    pub fn add_after(&self, key: K, wait: Duration) {
        let due = Instant::now() + wait;
        self.shared.lock().add(key, due);
        self.shared.changed.notify_one();
    }

    /// Removes a key from the queue, and forgets its failures. If a worker holds the key, its job continues.
    pub fn remove(&self, key: &K) {
        self.shared.lock().remove(key);
    }

    /// Waits for the next due key, oldest first. Several workers may wait. Cancel safe: a key leaves the queue only
    /// when this returns it.
    pub async fn next(&self) -> Job<K> {
        loop {
            let changed = self.shared.changed.notified();
            let due = match self.shared.lock().take(Instant::now()) {
                NextDue::Key(key) => {
                    // One notification wakes one worker, and there may be more than one due key.
                    self.shared.changed.notify_one();
                    return Job { key, shared: Arc::clone(&self.shared), outcome: Outcome::Done };
                }
                NextDue::NotBefore(due) => due,
            };
            match due {
                // Both arms are cancel safe. They only end the wait.
                Some(due) => tokio::select! { () = changed => {}, () = tokio::time::sleep_until(due) => {} },
                None => changed.await,
            }
        }
    }

    /// Number of waiting keys, due or not.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.lock().due.len()
    }

    /// Whether no key is queued.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<K> Shared<K> {
    fn lock(&self) -> MutexGuard<'_, Core<K>> {
        // A poisoned lock is safe to use, because no method of `Core` can panic halfway through a change.
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Clone + Eq + Hash> Job<K> {
    /// The key.
    #[must_use]
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Finishes the job as a success. The queue forgets the key's failures.
    pub fn done(self) {}

    /// Finishes the job without a failure, and adds the key again after `wait`.
    pub fn again_after(mut self, wait: Duration) {
        self.outcome = Outcome::Again(wait);
    }

    /// Finishes the job as a failure. A worker gets the key again after the key's back-off.
    pub fn failed(mut self) {
        self.outcome = Outcome::Failed;
    }
}

impl<K: Clone + Eq + Hash> Drop for Job<K> {
    fn drop(&mut self) {
        self.shared.lock().finish(&self.key, self.outcome, Instant::now());
        self.shared.changed.notify_one();
    }
}

/// Position of a waiting key: the time when it is due, then a sequence number, which orders keys with the same time.
type Slot = (Instant, u64);

/// The queue's state. Its methods never block, and take the time as a parameter.
#[derive(Debug)]
struct Core<K> {
    due: BTreeMap<Slot, K>,
    entries: HashMap<K, Entry>,
    sequence: u64,
    /// The back-off of a key without failures. Each key gets a copy at its first failure.
    backoff: Backoff,
}

#[derive(Debug)]
struct Entry {
    state: KeyState,
    /// The key's back-off. It is set after a failure, and cleared after a success.
    backoff: Option<Backoff>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyState {
    Waiting(Slot),
    /// A worker holds the key. If the key was added again meanwhile, the value is the time when it is due.
    InProgress(Option<Instant>),
}

enum NextDue<K> {
    Key(K),
    /// No key is due before this time; `None` if no key waits.
    NotBefore(Option<Instant>),
}

impl<K: Clone + Eq + Hash> Core<K> {
    fn add(&mut self, key: K, due: Instant) {
        let backoff = match self.entries.get_mut(&key) {
            None => None,
            Some(Entry { state: KeyState::InProgress(again), .. }) => {
                *again = Some(again.map_or(due, |at| at.min(due)));
                return;
            }
            Some(Entry { state: KeyState::Waiting(slot), .. }) if slot.0 <= due => return,
            Some(Entry { state: KeyState::Waiting(slot), backoff }) => {
                self.due.remove(slot);
                backoff.take()
            }
        };
        self.enqueue(key, due, backoff);
    }

    fn enqueue(&mut self, key: K, due: Instant, backoff: Option<Backoff>) {
        self.sequence += 1;
        let slot = (due, self.sequence);
        self.due.insert(slot, key.clone());
        self.entries.insert(key, Entry { state: KeyState::Waiting(slot), backoff });
    }

    fn take(&mut self, now: Instant) -> NextDue<K> {
        let Some(first) = self.due.first_entry() else { return NextDue::NotBefore(None) };
        if first.key().0 > now {
            return NextDue::NotBefore(Some(first.key().0));
        }
        let key = first.remove();
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.state = KeyState::InProgress(None);
        }
        NextDue::Key(key)
    }

    fn finish(&mut self, key: &K, outcome: Outcome, now: Instant) {
        let Some(entry) = self.entries.remove(key) else { return };
        // The back-off was removed along with the entry. Only a failure restores it.
        match outcome {
            Outcome::Done => {}
            Outcome::Again(wait) => self.add(key.clone(), now + wait),
            Outcome::Failed => {
                // If the key was added again during a job that failed, it still waits for its whole back-off.
                let mut backoff = entry.backoff.unwrap_or_else(|| self.backoff.clone());
                return self.enqueue(key.clone(), now + backoff.next_wait(), Some(backoff));
            }
        }

        if let KeyState::InProgress(Some(again)) = entry.state {
            self.add(key.clone(), again);
        }
    }

    fn remove(&mut self, key: &K) {
        match self.entries.get_mut(key) {
            Some(Entry { state: KeyState::Waiting(slot), .. }) => {
                self.due.remove(slot);
                self.entries.remove(key);
            }
            Some(Entry { state: KeyState::InProgress(again), backoff }) => (*again, *backoff) = (None, None),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn core() -> Core<&'static str> {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
        Core { due: BTreeMap::new(), entries: HashMap::new(), sequence: 0, backoff }
    }

    fn key(taken: NextDue<&'static str>) -> Option<&'static str> {
        match taken {
            NextDue::Key(key) => Some(key),
            NextDue::NotBefore(_) => None,
        }
    }

    #[test]
    fn a_key_is_queued_once_and_held_by_one_worker() {
        let mut core = core();
        let now = Instant::now();
        for name in ["a", "b", "a", "a"] {
            core.add(name, now);
        }

        assert_eq!(key(core.take(now)), Some("a"));
        core.add("a", now);
        assert_eq!(key(core.take(now)), Some("b"));
        assert_eq!(key(core.take(now)), None, "a is in hands");

        core.finish(&"a", Outcome::Done, now);
        assert_eq!(key(core.take(now)), Some("a"), "it came again while it was in hands");
        core.finish(&"a", Outcome::Done, now);
        core.finish(&"b", Outcome::Done, now);
        assert!(core.entries.is_empty() && core.due.is_empty(), "nothing is remembered of what is done");
    }

    #[test]
    fn the_earlier_due_time_wins() {
        let mut core = core();
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        core.add("a", at(10));
        core.add("a", at(5));
        core.add("a", at(20));
        assert_eq!(key(core.take(at(4))), None);
        assert_eq!(key(core.take(at(5))), Some("a"));

        core.finish(&"a", Outcome::Again(Duration::from_secs(3)), at(6));
        assert_eq!(key(core.take(at(8))), None);
        assert_eq!(key(core.take(at(9))), Some("a"));
    }

    #[test]
    fn failures_back_off_until_one_job_is_done() {
        let mut core = core();
        let mut now = Instant::now();
        core.add("a", now);
        for ceiling in [1, 2, 4, 8, 8] {
            assert_eq!(key(core.take(now)), Some("a"));
            core.add("a", now);
            core.finish(&"a", Outcome::Failed, now);
            let ceiling = Duration::from_secs(ceiling);
            assert_eq!(key(core.take(now + ceiling / 2 - Duration::from_millis(1))), None, "{ceiling:?}");
            now += ceiling;
        }

        assert_eq!(key(core.take(now)), Some("a"));
        core.finish(&"a", Outcome::Done, now);
        core.add("a", now);
        assert_eq!(key(core.take(now)), Some("a"));

        core.finish(&"a", Outcome::Failed, now);
        assert_eq!(key(core.take(now + Duration::from_secs(1))), Some("a"));
    }

    #[test]
    fn a_removed_key_is_not_delivered() {
        let mut core = core();
        let now = Instant::now();
        core.add("a", now);
        core.remove(&"a");
        assert_eq!(key(core.take(now)), None);

        core.add("a", now);
        assert_eq!(key(core.take(now)), Some("a"));
        core.add("a", now);
        core.remove(&"a");
        core.finish(&"a", Outcome::Done, now);
        assert_eq!(key(core.take(now)), None);
        assert!(core.entries.is_empty());
    }

    #[tokio::test]
    async fn many_workers_never_share_a_key() {
        let queue = WorkQueue::new(Duration::from_millis(1), Duration::from_millis(10));
        let in_hands = Arc::new(Mutex::new(std::collections::HashSet::new()));
        let done = Arc::new(Mutex::new(0_usize));
        let workers: Vec<_> = (0..8)
            .map(|_| {
                let queue = queue.clone();
                let in_hands = Arc::clone(&in_hands);
                let done = Arc::clone(&done);
                tokio::spawn(async move {
                    loop {
                        let job: Job<u32> = queue.next().await;
                        assert!(in_hands.lock().unwrap().insert(*job.key()), "{} is in two pairs of hands", job.key());
                        tokio::task::yield_now().await;
                        in_hands.lock().unwrap().remove(job.key());
                        *done.lock().unwrap() += 1;
                        if job.key().is_multiple_of(3) {
                            job.again_after(Duration::from_micros(100));
                        }
                    }
                })
            })
            .collect();

        for round in 0..200_u32 {
            queue.add(round % 20);
            if round % 7 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }

        let late = Instant::now() + Duration::from_secs(10);
        while *done.lock().unwrap() < 200 {
            assert!(Instant::now() < late, "only {} jobs were done", *done.lock().unwrap());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for worker in workers {
            assert!(!worker.is_finished(), "a worker failed: {:?}", worker.await);
            worker.abort();
        }
    }

    #[tokio::test]
    async fn a_worker_sleeps_until_the_key_is_due() {
        let queue = WorkQueue::new(Duration::from_millis(1), Duration::from_millis(10));
        queue.add_after("late", Duration::from_secs(60));
        let start = Instant::now();
        queue.add_after("soon", Duration::from_millis(20));
        let job = queue.next().await;
        assert_eq!(*job.key(), "soon");
        assert!(start.elapsed() >= Duration::from_millis(20));

        job.done();
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { *queue.next().await.key() }
        });

        tokio::task::yield_now().await;
        queue.add("late");
        assert_eq!(waiting.await.unwrap(), "late", "moved forward");
    }
}
