//! Keeps the [boot record](crate::boot_record) up to date with what the API server sends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::lock;
use minipod_proto::Resource;
use minipod_proto::boot_record::RecordScope;
use minipod_proto::v1::{Pod, Routes};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Agent;
use crate::boot_record::{BootRecord, RecordInputs};
use crate::manifest::Uid;
use crate::paths::Paths;
use crate::report::chain;

/// How long changes are collected. A starting pod then has the disk to itself, and a short-lived one is never written.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// Large tables that change all the time are saved less often, so that they do not wear out a flash card.
const WRITTEN_BYTES_PER_S: usize = 100_000;
const MAX_SAVE_DELAY: Duration = Duration::from_secs(30);
/// How often the record is compared with its files, which repairs them.
const VERIFY_EVERY: Duration = Duration::from_secs(3_600);
/// How long the session and a shutdown wait for a slow disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Recorder {
    pub record: Arc<Mutex<BootRecord>>,
    /// All routes, without the virtual IPs.
    pub routes: Mutex<Option<Routes>>,
    pub changed: Notify,
    /// Whether the cluster has deleted this node, or has rejected this machine as a copy of it.
    is_disowned: AtomicBool,
    /// Set when the machine shuts down. The record then keeps the pods as they ran.
    is_frozen: AtomicBool,
}

impl Recorder {
    pub fn new(paths: &Paths) -> Recorder {
        Recorder {
            record: Arc::new(Mutex::new(BootRecord::new(paths))),
            routes: Mutex::default(),
            changed: Notify::new(),
            is_disowned: AtomicBool::new(false),
            is_frozen: AtomicBool::new(false),
        }
    }

    pub fn is_disowned(&self) -> bool {
        self.is_disowned.load(Ordering::Relaxed)
    }
}

impl Agent {
    /// Saves each change. Never returns.
    pub async fn keep_boot_record(&self) {
        let mut verified = tokio::time::Instant::now();
        let mut has_failed = false;
        loop {
            let _ =
                timeout(if has_failed { MAX_SAVE_DELAY } else { VERIFY_EVERY }, self.recorder.changed.notified()).await;
            sleep(SAVE_DELAY).await;

            let verifies = verified.elapsed() >= VERIFY_EVERY;
            if verifies {
                verified = tokio::time::Instant::now();
            }
            match self.save_boot_record(verifies).await {
                Ok(bytes) => {
                    has_failed = false;
                    sleep(Duration::from_secs((bytes / WRITTEN_BYTES_PER_S) as u64).min(MAX_SAVE_DELAY)).await;
                }
                Err(error) if !std::mem::replace(&mut has_failed, true) => {
                    tracing::warn!(error, "after a reboot, some pods need an API server");
                }
                Err(_) => {}
            }
        }
    }

    /// Returns the number of bytes that it has written.
    async fn save_boot_record(&self, verifies: bool) -> Result<usize, String> {
        let is_known = self.host.states.has_snapshot() && self.host.sources.is_settled();
        let scope = if self.recorder.is_disowned() {
            RecordScope::Off
        } else if is_known && !self.recorder.is_frozen.load(Ordering::Relaxed) {
            RecordScope::of(&self.host.services.labels())
        } else {
            return Ok(0);
        };

        let record = Arc::clone(&self.recorder.record);
        let pods = Arc::clone(&self.pods);
        let sources = Arc::clone(&self.host.sources);
        let routes = lock(&self.recorder.routes).clone();
        let gateway = self.gateway.whole_table();
        let save = move || {
            // The pods are read under the lock, so that none returns that `forget_pod` has removed.
            let mut record = lock(&record);
            let mut pods = pods.evictable();
            pods.retain(|(_, pod)| !pod.is_terminating());

            if verifies {
                record.distrust();
            }
            record
                .save(&RecordInputs { scope, pods, sources: &sources, routes, gateway })
                .map_err(|error| chain(&error))
        };
        // An error means that the agent is exiting.
        spawn_blocking(save).await.unwrap_or(Ok(0))
    }

    /// Removes an ending pod from the record before the session reports its end, because its data may then move.
    pub(super) async fn forget_pod(&self, pod: &Pod) {
        if minipod_proto::claims::all_of_pod(pod).is_empty() {
            return;
        }
        let Some(uid) = Uid::of(pod) else { return };

        let record = Arc::clone(&self.recorder.record);
        if let Ok(Ok(Err(error))) = timeout(DISK_TIMEOUT, spawn_blocking(move || lock(&record).forget(&uid))).await {
            tracing::warn!(pod = pod.key(), error = chain(&error), "a deleted pod stays in the boot record");
        }
    }

    /// A node that does not belong to its cluster any more erases its record.
    pub(super) async fn set_disowned(&self, is_disowned: bool) {
        if self.recorder.is_disowned.swap(is_disowned, Ordering::Relaxed) != is_disowned {
            self.recorder.changed.notify_one();
            let _ = timeout(DISK_TIMEOUT, self.save_boot_record(false)).await;
        }
    }

    /// Saves the last changes before a shutdown. The pods then leave their Services, which the next boot must not see.
    pub(super) async fn freeze_boot_record(&self) {
        self.host.services.freeze_file();
        let _ = timeout(DISK_TIMEOUT, self.save_boot_record(false)).await;
        self.recorder.is_frozen.store(true, Ordering::Relaxed);
    }
}
