//! Looks after the mounts while no step of their pod does: checks the volumes of running pods, and unmounts those of
//! pods that were deleted while the machine was off.

use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_component_base::report::chain;

use super::Mounter;
use crate::MountError;
use crate::records::{Progress, Record};

const TICK: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl Mounter {
    /// Checks soon whether the volume of a changed claim has to be expanded.
    pub fn note_claim(&self, namespace: &str, name: &str) {
        self.records.check_at(Instant::now(), |record| record.namespace == namespace && record.claim == name);
    }

    pub(super) async fn keep_mounts(self: &Arc<Self>, is_gone: impl Fn(&str) -> bool) {
        loop {
            tokio::time::sleep(TICK).await;
            for uid in self.records.pods() {
                let Ok(pod_lock) = self.pod_locks.of(&uid).try_lock_owned() else { continue };
                let is_gone = is_gone(&uid);
                let records = match is_gone {
                    true => self.records.select(|record| record.pod_uid == uid),
                    false => self.records.take_due(&uid, Instant::now()),
                };
                if records.is_empty() {
                    continue;
                }

                let mounter = Arc::clone(self);
                tokio::spawn(async move {
                    if is_gone {
                        mounter.unmount_strays(records).await
                    } else {
                        mounter.check(records).await
                    }
                    drop(pod_lock);
                });
            }
        }
    }

    async fn unmount_strays(&self, records: Vec<Record>) {
        for record in records {
            if let Err(error) = self.unmount_one(&record).await {
                tracing::warn!(record.pod, record.volume, error = chain(&error), "a deleted pod still has a volume");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn check(&self, records: Vec<Record>) {
        let is_mounted = |record: &&Record| record.progress == Progress::Mounted && record.boot_id == self.boot_id;
        for record in records.iter().filter(is_mounted) {
            if let Some(csi) = &record.csi
                && let Err(error) = self.refresh(record, csi).await
            {
                self.retry_later(record, &error);
            }
        }
    }

    pub(super) fn retry_later(&self, record: &Record, error: &MountError) {
        tracing::warn!(record.pod, record.volume, error = chain(error), "a mounted volume is not up to date");
        // Without an API server every check fails, and these events would push all others out of the agent's queue.
        if self.api.session.borrow().is_some() {
            self.care.warn(&record.name(), error);
        }
        self.records.check_at(Instant::now() + RETRY_PAUSE, |other| other.target == record.target);
    }
}
