//! Expands the file systems of `local` volumes. An administrator enlarges the disk and the PersistentVolume, and marks
//! the PVC for expansion. Directories and raw block devices need no work, so the node only
//! confirms their new size.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_proto::v1::{ExpansionReport, PodVolumeName, VolumeDescription};
use tokio::sync::Notify;

use super::{Mounter, find_local};
use crate::file_systems::{self, Source};
use crate::{MountError, layout, mount_points};

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The volumes that may have to grow.
#[derive(Default)]
pub(super) struct PendingExpansions {
    /// Keyed by pod uid and volume name, so each volume of a pod is queued at most once.
    waiting: Mutex<BTreeMap<(String, String), PodVolumeName>>,
    is_due: Notify,
}

impl PendingExpansions {
    fn add(&self, name: PodVolumeName) {
        lock(&self.waiting).insert((name.uid.clone(), name.volume.clone()), name);
    }
}

impl Mounter {
    /// Call this for each volume of a pod whose PVC waits for a node to expand it.
    pub fn queue_expansion(&self, name: PodVolumeName) {
        let of_driver =
            self.records.select(|it| it.pod_uid == name.uid && it.volume == name.volume && it.csi.is_some());
        if of_driver.is_empty() {
            self.expansions.add(name);
            self.expansions.is_due.notify_one();
        }
    }

    pub(super) async fn run_local_expansion(&self, is_deleted: impl Fn(&str) -> bool) {
        loop {
            let repeats = !lock(&self.expansions.waiting).is_empty();
            tokio::select! {
                () = self.expansions.is_due.notified() => {}
                () = tokio::time::sleep(RETRY_DELAY), if repeats => {}
            }

            let waiting = std::mem::take(&mut *lock(&self.expansions.waiting));
            for name in waiting.into_values() {
                if !is_deleted(&name.uid)
                    && let Err(error) = Box::pin(self.grow_in_use(&name)).await
                {
                    tracing::warn!(name.pod, name.volume, error = chain(&error), "a volume has not grown yet");
                    self.expansions.add(name);
                }
            }
        }
    }

    async fn grow_in_use(&self, name: &PodVolumeName) -> Result<(), MountError> {
        let volume = self.api.describe(name.clone()).await?;
        if volume.grow_to_bytes == 0 {
            return Ok(());
        }
        let _pod = self.pod_locks.of(&name.uid).lock_owned().await;
        self.grow_local(name, &volume).await
    }

    /// Grows the volume and reports the result. The caller holds the pod's lock.
    pub(super) async fn grow_local(&self, name: &PodVolumeName, volume: &VolumeDescription) -> Result<(), MountError> {
        let (disk, kind) = find_local(volume).await?;
        let mut is_infeasible = false;
        let mut grown = Ok(());
        if kind == Source::Disk && !volume.block {
            let mount_point = (self.on_machine)(&layout::target(&name.uid, volume));
            if !mount_points::is_mounted(&mount_point)? {
                // The next mount grows the file system.
                return Ok(());
            }

            let _volume = self.volume_locks.of(&disk.to_string_lossy()).lock_owned().await;
            let fs_type = file_systems::type_of(&disk).await?;
            let command = file_systems::resize_command(&fs_type, &disk, &mount_point);
            is_infeasible = command.is_none();
            grown = match command {
                Some(command) => file_systems::grow(command).await,
                None => Err(MountError::Precondition(format!(
                    "{} has the file system {fs_type:?}, and a node grows only ext3, ext4, xfs and btrfs",
                    disk.display()
                ))),
            };
        }

        let report = ExpansionReport {
            node: self.api.node.clone(),
            volume: Some(name.clone()),
            size_bytes: volume.grow_to_bytes,
            error: grown.as_ref().err().map(ToString::to_string).unwrap_or_default(),
            is_infeasible,
        };
        self.api.report_expansion(report).await?;
        grown
    }
}
