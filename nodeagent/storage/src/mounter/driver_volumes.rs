//! Stages, publishes, expands and unmounts CSI volumes for the node agent. A `MountRecord` is the on-disk state of one
//! pod's mount of one volume.

use std::path::Path;
use std::time::{Duration, Instant};

use minipod_fs::file_error;
use minipod_proto::v1::{DriverVolume, ExpansionReport, VolumeDescription};
use serde::Serialize;
use tokio::sync::Notify;
use tonic::Code;

use super::{MountedVolume, Mounter, unless_cancelled};
use crate::csi::driver::Driver;
use crate::csi::requests::Requests;
use crate::csi::v1::Capability;
use crate::error::{MountError, blocking};
use crate::records::{CsiRecord, MountRecord, Progress};
use crate::{layout, mount_points};

/// Some drivers read this file beside a mount point, to find their mounts after a restart.
pub(super) const VOL_DATA_FILE: &str = "vol_data.json";
/// How often to republish a volume if its driver requires that. Well below ten minutes, the shortest lifetime of a
/// ServiceAccount token.
const REPUBLISH_EVERY: Duration = Duration::from_secs(60);

/// The content of [`VOL_DATA_FILE`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VolData<'a> {
    driver_name: &'a str,
    volume_handle: &'a str,
    #[serde(rename = "specVolID")]
    volume_name: &'a str,
    node_name: &'a str,
    volume_lifecycle_mode: &'a str,
}

impl Mounter {
    pub(super) async fn mount_by_driver(
        &self,
        record: MountRecord,
        volume: &VolumeDescription,
        csi: &DriverVolume,
        cancelled: &Notify,
    ) -> Result<MountedVolume, MountError> {
        let driver = unless_cancelled(cancelled, self.registry.driver(&csi.driver)).await?;
        let capabilities = unless_cancelled(cancelled, driver.capabilities()).await?;
        let takes_group = takes_group(csi, &capabilities);
        let path = (self.on_machine)(&record.target);
        let mounted =
            if volume.block { MountedVolume::Device(path) } else { MountedVolume::Directory { path, takes_group } };
        if self.confirmed().contains(&record.target) && !self.lacks_mount(&record) {
            return Ok(mounted);
        }
        let is_staged = capabilities.contains(&Capability::Stage) && !volume.claim.is_empty();
        let of_driver = CsiRecord {
            driver: csi.driver.clone(),
            handle: csi.handle.clone(),
            staging: is_staged.then(|| layout::staging(volume, csi)),
            needs_attachment: csi.needs_attachment,
            size_bytes: csi.size_bytes,
        };
        let record = MountRecord { csi: Some(of_driver.clone()), ..record };
        let csi = &if csi.needs_attachment { self.await_attachment(&record, cancelled).await? } else { csi.clone() };

        let lock = self.volume_locks.of(&of_driver.unique_name());
        let _volume = unless_cancelled(cancelled, async { Ok(lock.lock().await) }).await?;
        let requests = Requests { volume, csi, record: &record, capabilities: &capabilities };
        self.stage_and_publish(&driver, &requests, of_driver.staging.as_deref()).await?;
        // The pod starts even if expansion fails. The error appears on the PersistentVolumeClaim (PVC) and in the pod's
        // events.
        if csi.awaits_expansion
            && let Err(error) = self.expand(&driver, &requests).await
        {
            self.retry_later(&record, &error);
        }
        self.plan_republish(&record, csi);
        Ok(mounted)
    }

    async fn stage_and_publish(
        &self,
        driver: &Driver,
        requests: &Requests<'_>,
        staging: Option<&Path>,
    ) -> Result<(), MountError> {
        let record = requests.record;
        let is_first_call = self.records.get(&record.target).is_none_or(|it| it.progress == Progress::Reserved);
        self.records.save(record).await?;
        if let Some(staging) = staging.filter(|staging| !(is_first_call && self.is_staged(staging))) {
            self.prepare_path(staging, staging, requests).await?;
            if let Err(error) = driver.stage(requests.stage()).await {
                if is_first_call && error.is_final() && !self.shares_stage(record) {
                    self.forget_attempt(record, staging).await?;
                }
                return Err(error);
            }
            self.confirmed().insert(staging.to_owned());
        }

        // The driver creates the target itself, as a directory or as a file.
        self.prepare_path(record.target.parent().unwrap_or(&record.target), &record.target, requests).await?;
        if let Err(error) = driver.publish(requests.publish()).await {
            if is_first_call && error.is_final() && staging.is_none() {
                self.forget_attempt(record, &record.target).await?;
            }
            return Err(error);
        }

        if self.lacks_mount(record) {
            return Err(MountError::Precondition(format!(
                "the volume's mount is gone, and the driver {} does not make it again: delete the pod",
                driver.name
            )));
        }

        let is_mount_point = mount_points::is_mounted(&(self.on_machine)(&record.target))?;
        self.records.save(&MountRecord { progress: Progress::Mounted, is_mount_point, ..record.clone() }).await?;
        self.confirmed().insert(record.target.clone());
        Ok(())
    }

    /// Whether staging can be skipped. If nothing is mounted at the path, the driver must be called again, because it
    /// may have lost the mount in a restart.
    fn is_staged(&self, staging: &Path) -> bool {
        self.confirmed().contains(staging) && mount_points::is_mounted(&(self.on_machine)(staging)).unwrap_or(false)
    }

    /// Whether another pod uses the same staged volume as this record.
    fn shares_stage(&self, record: &MountRecord) -> bool {
        let staging = |record: &MountRecord| record.csi.as_ref().and_then(|csi| csi.staging.clone());
        let shares = |other: &MountRecord| {
            other.target != record.target && other.progress != Progress::Reserved && staging(other) == staging(record)
        };
        !self.records.select(shares).is_empty()
    }

    /// If a failed call has left nothing at `path`, records that the pod can be torn down without calling the driver.
    async fn forget_attempt(&self, record: &MountRecord, path: &Path) -> Result<(), MountError> {
        if self.remove_mount_point(path).await.is_ok() {
            self.records.save(&MountRecord { progress: Progress::Reserved, ..record.clone() }).await?;
        }
        Ok(())
    }

    /// Reports the volume as in use, then waits for its attachment. The API server starts no detach after that report,
    /// so an attachment seen afterwards is stable.
    async fn await_attachment(&self, record: &MountRecord, cancelled: &Notify) -> Result<DriverVolume, MountError> {
        if self.records.get(&record.target).is_none() {
            self.records.save(&MountRecord { progress: Progress::Reserved, ..record.clone() }).await?;
        }
        self.report().await?;
        driver_part(&unless_cancelled(cancelled, self.api.describe_attached(record.name())).await?).cloned()
    }

    /// Creates `dir`, and writes [`VOL_DATA_FILE`] beside the mount point of a file system.
    async fn prepare_path(&self, dir: &Path, mount_point: &Path, requests: &Requests<'_>) -> Result<(), MountError> {
        let vol_data = VolData {
            driver_name: &requests.csi.driver,
            volume_handle: &requests.csi.handle,
            volume_name: &requests.volume.name,
            node_name: &self.api.node,
            volume_lifecycle_mode: if requests.volume.claim.is_empty() { "Ephemeral" } else { "Persistent" },
        };
        let vol_data = serde_json::to_vec(&vol_data).ok().filter(|_| !requests.volume.block);
        let dir = (self.on_machine)(dir);
        let file = (self.on_machine)(mount_point).with_file_name(VOL_DATA_FILE);
        blocking(move || {
            mount_points::make(&dir)?;
            Ok(vol_data
                .map_or(Ok(()), |vol_data| std::fs::write(&file, vol_data))
                .map_err(file_error("write", &file))?)
        })
        .await
    }

    pub(super) async fn unmount_by_driver(&self, record: &MountRecord, csi: &CsiRecord) -> Result<(), MountError> {
        // The lock is held until the record is removed. So if two pods terminate together, the second one unstages the
        // volume.
        let mut _volume = None;
        if record.progress != Progress::Reserved {
            let driver = self.registry.driver(&csi.driver).await?;
            _volume = Some(self.volume_locks.of(&csi.unique_name()).lock_owned().await);
            self.confirmed().remove(&record.target);
            driver.unpublish(&csi.handle, &record.target).await?;
            self.remove_mount_point(&record.target).await?;
            if let Some(staging) = csi.staging.as_ref().filter(|_| !self.shares_stage(record)) {
                self.confirmed().remove(staging);
                driver.unstage(&csi.handle, staging).await?;
                self.remove_mount_point(staging).await?;
            }
        }

        self.records.remove(record).await?;
        self.report_due.notify_one();
        Ok(())
    }

    /// Expands a mounted volume if its PVC has grown, and publishes it again if its driver requires that.
    pub(super) async fn refresh(&self, record: &MountRecord, known: &CsiRecord) -> Result<(), MountError> {
        let _volume = self.volume_locks.of(&known.unique_name()).lock_owned().await;
        let volume = self.api.describe_attached(record.name()).await?;
        let csi = driver_part(&volume)?;
        let has_grown = csi.awaits_expansion || csi.size_bytes > known.size_bytes;
        if !has_grown && !csi.requires_republish {
            return Ok(());
        }

        let driver = self.registry.driver(&csi.driver).await?;
        let capabilities = driver.capabilities().await?;
        let requests = Requests { volume: &volume, csi, record, capabilities: &capabilities };
        self.plan_republish(record, csi);
        if csi.requires_republish {
            driver.publish(requests.publish()).await?;
            if !volume.block && takes_group(csi, &capabilities) {
                self.reapply_fs_group(record).await?;
            }
        }

        if has_grown {
            self.expand(&driver, &requests).await?;
            let csi = Some(CsiRecord { size_bytes: csi.size_bytes, ..known.clone() });
            self.records.save(&MountRecord { csi, ..record.clone() }).await?;
        }
        Ok(())
    }

    async fn reapply_fs_group(&self, record: &MountRecord) -> Result<(), MountError> {
        let hooks = self.hooks.clone();
        let name = record.name();
        let dir = (self.on_machine)(&record.target);
        tokio::task::spawn_blocking(move || hooks.reapply_fs_group(&name, &dir))
            .await
            .map_err(|_| MountError::Cancelled)
    }

    fn plan_republish(&self, record: &MountRecord, csi: &DriverVolume) {
        if csi.requires_republish {
            self.records.check_at(Instant::now() + REPUBLISH_EVERY, |other| other.target == record.target);
        }
    }

    async fn expand(&self, driver: &Driver, requests: &Requests<'_>) -> Result<(), MountError> {
        let expanded = match requests.capabilities.contains(&Capability::Expand) {
            true => driver.expand(requests.expand()).await,
            false if requests.csi.awaits_expansion => {
                Err(MountError::Precondition(format!("the driver {} cannot expand volumes on a node", driver.name)))
            }
            false => Ok(()),
        };

        if requests.csi.awaits_expansion {
            let is_infeasible = matches!(
                expanded,
                Err(MountError::Precondition(_)
                    | MountError::Driver { code: Code::InvalidArgument | Code::OutOfRange | Code::NotFound, .. })
            );
            let report = ExpansionReport {
                node: self.api.node.clone(),
                volume: Some(requests.record.name()),
                size_bytes: requests.csi.size_bytes,
                error: expanded.as_ref().err().map(ToString::to_string).unwrap_or_default(),
                is_infeasible,
            };
            self.api.report_expansion(report).await?;
        }

        expanded
    }
}

/// Whether the agent has to change the files' group to the pod's `fsGroup`. Some drivers do that themselves.
fn takes_group(csi: &DriverVolume, capabilities: &[Capability]) -> bool {
    csi.takes_group && !capabilities.contains(&Capability::MountGroup)
}

fn driver_part(volume: &VolumeDescription) -> Result<&DriverVolume, MountError> {
    volume
        .csi
        .as_ref()
        .ok_or_else(|| MountError::Precondition(format!("persistentvolume {:?} was replaced", volume.name)))
}
