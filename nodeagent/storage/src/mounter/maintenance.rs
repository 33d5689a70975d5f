//! Background maintenance of mounts in the node agent: periodically checks the volumes of running pods, and unmounts
//! those of pods that were deleted while the node was down. A `MountRecord` is the on-disk state of one pod's mount of
//! one volume.

use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_component_base::report::chain;

use super::Mounter;
use crate::MountError;
use crate::records::{MountRecord, Progress};

const TICK: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Mounter {
    /// Schedules a check of whether the volume of a changed PersistentVolumeClaim must be expanded.
    pub fn on_claim_changed(&self, namespace: &str, name: &str) {
        self.records.check_at(Instant::now(), |record| record.namespace == namespace && record.claim == name);
    }

    pub(super) async fn run_maintenance(self: &Arc<Self>, is_deleted: impl Fn(&str) -> bool) {
        loop {
            tokio::time::sleep(TICK).await;
            for uid in self.records.pods() {
                let Ok(pod_lock) = self.pod_locks.of(&uid).try_lock_owned() else { continue };
                let is_deleted = is_deleted(&uid);
                let records = match is_deleted {
                    true => self.records.select(|record| record.pod_uid == uid),
                    false => self.records.take_due(&uid, Instant::now()),
                };
                if records.is_empty() {
                    continue;
                }

                let mounter = Arc::clone(self);
                tokio::spawn(async move {
                    if is_deleted {
                        mounter.unmount_orphans(records).await
                    } else {
                        mounter.check(records).await
                    }
                    drop(pod_lock);
                });
            }
        }
    }

    async fn unmount_orphans(&self, records: Vec<MountRecord>) {
        for record in records {
            if let Err(error) = self.unmount_one(&record).await {
                tracing::warn!(record.pod, record.volume, error = chain(&error), "a deleted pod still has a volume");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn check(&self, records: Vec<MountRecord>) {
        let is_mounted = |record: &&MountRecord| record.progress == Progress::Mounted && record.boot_id == self.boot_id;
        for record in records.iter().filter(is_mounted) {
            if let Some(csi) = &record.csi
                && let Err(error) = self.refresh(record, csi).await
            {
                self.retry_later(record, &error);
            }
        }
    }

    pub(super) fn retry_later(&self, record: &MountRecord, error: &MountError) {
        tracing::warn!(record.pod, record.volume, error = chain(error), "a mounted volume is not up to date");
        // Without a connection (session) to an API server every check fails, and these events would push all others out
        // of the agent's queue.
        if self.api.session.borrow().is_some() {
            self.hooks.warn(&record.name(), error);
        }
        self.records.check_at(Instant::now() + RETRY_DELAY, |other| other.target == record.target);
    }
}
