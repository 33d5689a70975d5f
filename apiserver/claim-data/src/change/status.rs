//! The status of a running VolumeMove or VolumeRestore. A task of its own writes it, so that no step waits for that.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use minipod_proto::{
    Kind,
    data_kinds::{self, Phase, Progress},
    v1::ObjectMeta,
};

use crate::{Cluster, setback::Attempt};

/// Pause between two writes of a status that changes.
const WRITE_EVERY: Duration = Duration::from_millis(500);

pub struct Status {
    pub kind: Kind,
    pub meta: ObjectMeta,
    progress: Mutex<Progress>,
    /// The bytes that each running copy has done.
    counters: Mutex<Vec<Arc<AtomicU64>>>,
}

impl Status {
    pub fn new(kind: Kind, meta: ObjectMeta, stored: Progress) -> Status {
        Status { kind, meta, progress: Mutex::new(stored), counters: Mutex::default() }
    }

    /// Whether the API server has created the object for this cause.
    pub fn has_cause(&self, cause: &str) -> bool {
        self.meta.labels.get(data_kinds::CAUSE).is_some_and(|own| own == cause)
    }

    pub fn get(&self) -> Progress {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn set(&self, phase: Phase, message: String) {
        self.change(|progress| {
            progress.phase = phase;
            progress.message = message;
        });
    }

    /// Counts the done bytes with these counters, from zero.
    pub fn count(&self, counters: Vec<Arc<AtomicU64>>) {
        *self.counters.lock().unwrap_or_else(PoisonError::into_inner) = counters;
        self.change(|progress| progress.done_bytes = 0);
    }

    pub async fn keep_written(&self, cluster: &Cluster) {
        let mut written = self.get();
        loop {
            tokio::time::sleep(WRITE_EVERY).await;
            let counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let counted: u64 = counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum();
            // Each later pass counts from zero again.
            self.change(|progress| {
                progress.done_bytes = progress.done_bytes.max(counted);
                progress.total_bytes = progress.total_bytes.max(counted);
            });
            let present = self.get();
            if present != written && cluster.write_status(self.kind, &self.meta, &present).await.is_ok() {
                written = present;
            }
        }
    }

    pub async fn finish(&self, cluster: &Cluster, phase: Phase, message: String) -> Attempt<()> {
        let last = Progress { phase, message, finished_at: Some(cluster.registry().now()), ..self.get() };
        cluster.write_status(self.kind, &self.meta, &last).await
    }
}
