//! The status of a running VolumeMove or VolumeRestore. It is written in the background, so that no step waits for the
//! write.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    data_kinds::{self, Phase, Progress},
    v1::ObjectMeta,
};
use tokio::sync::Notify;

use crate::{
    Cluster,
    decide::agenda::Action,
    job_error::JobResult,
    jobs::{
        named_locks::NamedLockGuard,
        slots::{JobSlot, WHY_WAITING},
    },
};

/// Minimum interval between status writes.
const WRITE_EVERY: Duration = Duration::from_millis(500);

pub struct ChangeStatus {
    pub kind: Kind,
    pub meta: ObjectMeta,
    /// The repository parts in which an attempt found corruption.
    pub suspect_parts: OnceLock<Vec<u8>>,
    /// Whether an attempt has failed after it stopped the pods. The length of that pause is unknown.
    pub has_paused_in_vain: AtomicBool,
    progress: Mutex<Progress>,
    changed: Notify,
    /// The progress of each running copy, in bytes.
    counters: Mutex<Vec<Arc<AtomicU64>>>,
}

impl ChangeStatus {
    pub fn new(kind: Kind, meta: ObjectMeta, stored: Progress) -> ChangeStatus {
        let (suspect_parts, changed, counters) = Default::default();
        let has_paused_in_vain = AtomicBool::new(stored.phase == Phase::Switching);
        ChangeStatus { kind, meta, suspect_parts, has_paused_in_vain, progress: Mutex::new(stored), changed, counters }
    }

    /// Whether the API server created the object automatically for this cause, such as a drain.
    pub fn has_cause(&self, cause: &str) -> bool {
        self.meta.labels.get(data_kinds::CAUSE).is_some_and(|own| own == cause)
    }

    pub fn get(&self) -> Progress {
        lock(&self.progress).clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut Progress)) {
        let mut progress = lock(&self.progress);
        let before = progress.clone();
        change(&mut progress);
        if *progress != before {
            self.changed.notify_one();
        }
    }

    pub fn set(&self, phase: Phase, message: String) {
        self.change(|progress| {
            progress.phase = phase;
            progress.message = message;
        });
    }

    /// Acquires the named locks. While it waits, the status says that it is waiting for the `other` job.
    pub async fn acquire_lock(&self, cluster: &Cluster, names: Vec<String>, other: &str) -> NamedLockGuard {
        if let Some(guard) = cluster.locks.try_take(names.clone()) {
            return guard;
        }
        self.set(Phase::Waiting, format!("it waits for {other} of the PVC"));
        cluster.locks.take(names).await
    }

    /// Acquires a concurrency slot. If none is free, the status says so.
    pub async fn acquire_slot(&self, cluster: &Cluster) -> JobSlot {
        if let Some(slot) = cluster.slots.try_take(Action::Change, &self.meta.namespace) {
            return slot;
        }
        self.set(Phase::Waiting, WHY_WAITING.to_owned());
        cluster.slots.take(Action::Change, &self.meta.namespace).await
    }

    /// Restarts progress reporting from zero, using these counters.
    pub fn count(&self, counters: Vec<Arc<AtomicU64>>) {
        *lock(&self.counters) = counters;
        self.change(|progress| progress.done_bytes = 0);
    }

    /// Writes the status whenever it changes. `written` is the status currently in the datastore.
    pub async fn write_on_change(&self, cluster: &Cluster, mut written: Progress) {
        loop {
            if written.phase != Phase::Copying && self.get() == written {
                self.changed.notified().await;
            }

            tokio::time::sleep(WRITE_EVERY).await;
            let counters = lock(&self.counters).clone();
            let counted: u64 = counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum();

            // Each later pass counts from zero again.
            self.change(|progress| {
                progress.done_bytes = progress.done_bytes.max(counted);
                progress.total_bytes = progress.total_bytes.max(counted);
            });
            if self.get() == written {
                continue;
            }

            // Thousands of new requests from one tenant must not fill the datastore's queue.
            let _guard = cluster.locks.take(vec![format!("status in {}", self.meta.namespace)]).await;
            let present = self.get();
            if cluster.write_status(self.kind, &self.meta, &present).await.is_ok() {
                written = present;
            }
        }
    }

    pub async fn finish(&self, cluster: &Cluster, phase: Phase, message: String) -> JobResult<()> {
        let last = Progress { phase, message, finished_at: Some(cluster.registry().now()), ..self.get() };
        cluster.write_status(self.kind, &self.meta, &last).await
    }
}
