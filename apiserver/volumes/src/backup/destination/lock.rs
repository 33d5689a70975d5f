//! A distributed lock in the datastore that makes one API server the only writer of a backup repository.
//!
//! A prune deletes blocks immediately, so it must not run concurrently with a backup that relies on them. The holder
//! renews its key periodically. Another server takes over a key that has not changed for [`TAKEOVER_TIMEOUT`], by which
//! time the holder has stopped writing. Each uses its own monotonic clock.

use std::{
    io,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite};
use minipod_backup::{SharedStorage, Storage};
use minipod_component_base::lock;
use tokio::sync::oneshot;

use crate::{Cluster, jobs::cluster::POLL};

const RENEW_EVERY: Duration = Duration::from_secs(2);
/// The holder may start a repository write only within this time after sending a renewal.
const LEASE_DURATION: Duration = Duration::from_secs(8);
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to poll a key that another job holds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
struct Lease {
    /// `None` when the lock is lost or released.
    valid_until: Mutex<Option<Instant>>,
    /// The number of writes and removals in flight.
    changes: AtomicUsize,
}

impl Lease {
    fn set(&self, until: Option<Instant>) {
        *lock(&self.valid_until) = until;
    }

    /// Waits while the datastore is unavailable. Returns whether this server still has the lock.
    fn confirm(&self) -> bool {
        loop {
            let until = *lock(&self.valid_until);
            match until {
                Some(until) if until <= Instant::now() => std::thread::sleep(POLL),
                until => return until.is_some(),
            }
        }
    }
}

/// Dropping this releases the lock, and makes storage calls from blocking threads fail.
pub struct RepositoryLock {
    lease: Arc<Lease>,
    _wanted: oneshot::Sender<()>,
}

impl RepositoryLock {
    /// Waits for the lock. Cancel safe. `guard` is dropped once the key is free again.
    pub async fn take(cluster: &Arc<Cluster>, key: Vec<u8>, guard: impl Send + 'static) -> RepositoryLock {
        let (wanted, unwanted) = oneshot::channel();
        let (acquired, taken) = oneshot::channel();
        let lock = RepositoryLock { lease: Arc::default(), _wanted: wanted };
        let token = minipod_backup::new_password().into_bytes();
        let holder = Holder { cluster: Arc::clone(cluster), key, token, lease: Arc::clone(&lock.lease) };
        tokio::spawn(async move {
            holder.run(acquired, unwanted).await;
            drop(guard);
        });

        // This fails only during shutdown, and the lease then permits nothing.
        let _ = taken.await;
        lock
    }

    /// Wraps the storage so that it works only while the lock is held. A write that runs out of space sets `is_full`.
    pub fn fence(&self, files: SharedStorage, is_full: &Arc<AtomicBool>) -> SharedStorage {
        Arc::new(FencedStorage { files, lease: Arc::clone(&self.lease), is_full: Arc::clone(is_full) })
    }
}

struct Holder {
    cluster: Arc<Cluster>,
    key: Vec<u8>,
    /// The key's value. It shows whether an unacknowledged write was applied.
    token: Vec<u8>,
    lease: Arc<Lease>,
}

impl Holder {
    async fn run(self, acquired: oneshot::Sender<()>, mut unwanted: oneshot::Receiver<()>) {
        let store = &self.cluster.registry().storage;
        let mut acquired = Some(acquired);
        let mut is_wanted = true;

        // The revision that this server may overwrite, and another holder's revision with the time when it was first
        // seen.
        let mut revision = 0;
        let mut other_holder = (0, Instant::now());
        loop {
            let sent = Instant::now();
            let put = KeyWrite::Put(self.key.clone(), self.token.clone());
            let mut delay = POLL_INTERVAL;
            match store.txn(vec![Guard::new(self.key.clone(), revision)], vec![put]).await {
                Ok(CommitOutcome::Done { revision: written }) => {
                    (revision, delay) = (written, RENEW_EVERY);
                    self.lease.set(is_wanted.then_some(sent + LEASE_DURATION));
                    if let Some(acquired) = acquired.take() {
                        let _ = acquired.send(());
                    }
                }
                Ok(CommitOutcome::Conflict { present }) => match present.into_iter().flatten().next() {
                    Some(item) if item.value == self.token => revision = item.revision,
                    _ if acquired.is_none() => return,
                    Some(item) if item.revision != other_holder.0 => other_holder = (item.revision, Instant::now()),
                    Some(item) if other_holder.1.elapsed() >= TAKEOVER_TIMEOUT => revision = item.revision,
                    _ => revision = 0,
                },
                Err(_) => {}
            }

            if is_wanted && tokio::time::timeout(delay, &mut unwanted).await.is_ok() {
                is_wanted = false;
                self.lease.set(None);
            }

            if !is_wanted {
                // A deletion may still be in flight to slow backup storage. Keep the key until it completes.
                if self.lease.changes.load(Ordering::SeqCst) == 0 {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        // If this fails, the next writer takes over the key.
        let _ = store.txn(vec![Guard::new(self.key.clone(), revision)], vec![KeyWrite::Delete(self.key.clone())]).await;
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.lease.set(None);
    }
}

struct FencedStorage {
    files: SharedStorage,
    lease: Arc<Lease>,
    is_full: Arc<AtomicBool>,
}

impl FencedStorage {
    fn files(&self) -> io::Result<&SharedStorage> {
        let lost = || io::Error::other("this API server no longer has the repository's lock");
        self.lease.confirm().then_some(&self.files).ok_or_else(lost)
    }

    fn change(&self, change: impl FnOnce(&SharedStorage) -> io::Result<()>) -> io::Result<()> {
        self.lease.changes.fetch_add(1, Ordering::SeqCst);
        let changed = self.files().and_then(change);
        self.lease.changes.fetch_sub(1, Ordering::SeqCst);
        if changed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
            self.is_full.store(true, Ordering::Relaxed);
        }
        changed
    }
}

impl Storage for FencedStorage {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.files()?.list(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.files()?.read(name, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.change(|files| files.write(name, content))
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.change(|files| files.write_with_reserve(name, content))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|files| files.remove(name))
    }
}
