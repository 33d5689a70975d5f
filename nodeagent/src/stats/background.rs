//! Runs measurements that can block indefinitely, such as on a mount whose NFS server is down. Each runs on its own
//! thread, with at most one per key. A reader waits only briefly for a new measurement.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The cache timing for one kind of measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// The age at which a result is refreshed.
    pub refresh: Duration,
    /// Readers wait for a measurement until it has run for this time.
    pub max_wait: Duration,
    /// The age at which a result expires.
    pub expiry: Duration,
}

#[derive(Debug)]
struct Entry<V> {
    running_since: Option<Instant>,
    result: Option<(Instant, V)>,
}

#[derive(Debug)]
struct Shared<K, V> {
    entries: Mutex<BTreeMap<K, Entry<V>>>,
    finished: Condvar,
}

/// The results of measurements, by key.
#[derive(Debug)]
pub(super) struct MeasurementCache<K, V>(Arc<Shared<K, V>>);

impl<K, V> Default for MeasurementCache<K, V> {
    fn default() -> Self {
        Self(Arc::new(Shared { entries: Mutex::default(), finished: Condvar::new() }))
    }
}

impl<K: Ord + Clone + Send + 'static, V: Clone + Send + 'static> MeasurementCache<K, V> {
    /// Starts those of `jobs` that are due, and returns the available results. Forgets all other keys. Blocks for at
    /// most `timing.max_wait`.
    pub(super) fn get(&self, jobs: BTreeMap<K, impl FnOnce() -> V + Send + 'static>, timing: Timing) -> BTreeMap<K, V> {
        let mut entries = self.0.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|key, entry| entry.running_since.is_some() || jobs.contains_key(key));
        for (key, job) in jobs {
            let entry = entries.entry(key.clone()).or_insert(Entry { running_since: None, result: None });
            let is_due = entry.result.as_ref().is_none_or(|(at, _)| at.elapsed() >= timing.refresh);
            if is_due && entry.running_since.is_none() && self.begin(key, job) {
                entry.running_since = Some(Instant::now());
            }
        }

        let is_awaited = |entry: &Entry<V>| entry.running_since.is_some_and(|at| at.elapsed() < timing.max_wait);
        let waited = self.0.finished.wait_timeout_while(entries, timing.max_wait, |all| all.values().any(is_awaited));
        let (entries, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let results = entries.iter().filter_map(|(key, entry)| {
            let (_, value) = entry.result.as_ref().filter(|(at, _)| at.elapsed() < timing.expiry)?;
            Some((key.clone(), value.clone()))
        });
        results.collect()
    }

    /// Returns whether the thread has started. It is not from the runtime's pool, which pod operations need.
    fn begin(&self, key: K, job: impl FnOnce() -> V + Send + 'static) -> bool {
        let shared = Arc::clone(&self.0);
        let work = move || {
            let value = job();
            let entry = Entry { running_since: None, result: Some((Instant::now(), value)) };
            shared.entries.lock().unwrap_or_else(PoisonError::into_inner).insert(key, entry);
            shared.finished.notify_all();
        };
        std::thread::Builder::new().name("measure-disk".to_owned()).spawn(work).is_ok()
    }
}
