//! The node agent's `Mounter`, which mounts and unmounts the CSI, NFS and `local` volumes of pods. Lock order: first
//! the pod's lock, then the volume's.

mod driver_volumes;
mod local_expansion;
mod maintenance;
mod mirrors;
mod registration;
mod reports;

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minipod_fs::FileError;
use minipod_proto::v1::{HostPathVolumeSource, PodVolumeName, VolumeDescription};
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

use crate::api::Api;
use crate::csi::registry::Registry;
use crate::error::{MountError, blocking};
use crate::file_systems::{self, Source};
use crate::locks::Locks;
use crate::records::{MountRecord, MountRecords, Progress};
use crate::{HostPathMapper, layout, mount_points};

/// The inputs of a [`Mounter`].
pub struct MounterConfig {
    /// The node's name.
    pub node: String,
    /// The machine's current boot id.
    pub boot_id: String,
    /// The directory for the mount records, the on-disk state of each pod's mounts. It must survive a reboot.
    pub records_dir: PathBuf,
    /// Maps paths under `/var/lib/kubelet` to host paths.
    pub on_machine: HostPathMapper,
    /// The agent's connection to an API server, while there is one.
    pub session: watch::Receiver<Option<Channel>>,
    /// Callbacks for the volumes of running pods.
    pub hooks: Arc<dyn PodVolumeHooks>,
}

/// Callbacks into the agent, used by the background maintenance of mounted volumes.
pub trait PodVolumeHooks: Send + Sync {
    /// Emits a warning event for a pod whose volume could not be republished or expanded.
    fn warn(&self, name: &PodVolumeName, error: &MountError);
    /// Applies the pod's `fsGroup` to the new files in `dir`. May block.
    fn reapply_fs_group(&self, name: &PodVolumeName, dir: &Path);
}

/// A request to mount one volume of a pod.
#[derive(Debug)]
pub struct MountRequest<'a> {
    /// The pod and its volume.
    pub name: PodVolumeName,
    /// The pod's `fsGroup`.
    pub fs_group: Option<u32>,
    /// The cancellation signal, notified when the pod terminates. It cancels waits, but never a call that changes a
    /// volume: the driver could finish that call after the unmount.
    pub cancelled: &'a Notify,
}

/// A volume that is ready for containers.
#[derive(Debug)]
pub enum MountedVolume {
    /// A block device, with its host path.
    Device(PathBuf),
    /// A file system.
    Directory {
        /// The host path.
        path: PathBuf,
        /// Whether the caller has to change the files' group to the pod's `fsGroup`.
        takes_group: bool,
    },
    /// A `local` volume that needs no mount. The caller has to check that its disk is there.
    LocalDirectory {
        /// The host path.
        path: PathBuf,
        /// As for [`MountedVolume::Directory`].
        takes_group: bool,
    },
    /// The caller has to check or create this path.
    HostPath(HostPathVolumeSource),
}

/// Manages a node's volume mounts and CSI drivers.
pub struct Mounter {
    api: Api,
    hooks: Arc<dyn PodVolumeHooks>,
    boot_id: String,
    on_machine: HostPathMapper,
    records: MountRecords,
    registry: Registry,
    pod_locks: Locks,
    volume_locks: Locks,
    /// The paths at which this process has seen a driver stage or publish a volume. After a restart the agent calls the
    /// driver again, because the machine may have restarted too.
    confirmed: Mutex<BTreeSet<PathBuf>>,
    /// Held while reporting the node's drivers and volumes to the API server, so that an older list never replaces a
    /// newer one.
    reporting: tokio::sync::Mutex<()>,
    report_due: Notify,
    expansions: local_expansion::PendingExpansions,
    /// Whether the drivers that were running at agent startup have had time to register.
    knows_drivers: watch::Sender<bool>,
}

impl std::fmt::Debug for Mounter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mounter").field("records", &self.records).finish_non_exhaustive()
    }
}

impl Mounter {
    /// Recovers the mounts from before the agent's restart.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn load(settings: MounterConfig) -> Result<Arc<Mounter>, FileError> {
        Ok(Arc::new(Mounter {
            api: Api { node: settings.node, session: settings.session },
            hooks: settings.hooks,
            boot_id: settings.boot_id,
            on_machine: settings.on_machine,
            records: MountRecords::load(settings.records_dir)?,
            registry: Registry::default(),
            pod_locks: Locks::default(),
            volume_locks: Locks::default(),
            confirmed: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            report_due: Notify::new(),
            expansions: local_expansion::PendingExpansions::default(),
            knows_drivers: watch::Sender::new(false),
        }))
    }

    /// Runs the background loops: registers drivers, reports to the API server, expands volumes, and unmounts the
    /// volumes of pods for whose uid `is_deleted` is true. Driver discovery begins when `plugin_dirs_exist` is ready.
    /// Never returns.
    pub async fn run(self: &Arc<Self>, plugin_dirs_exist: impl Future<Output = ()>, is_deleted: impl Fn(&str) -> bool) {
        if !(self.on_machine)(Path::new(layout::REGISTRY)).exists() {
            self.knows_drivers.send_replace(true);
        }

        let in_use = async {
            if self.records.pods().is_empty() {
                plugin_dirs_exist.await;
            }
            tokio::join!(self.run_registration(), self.run_maintenance(&is_deleted));
        };
        tokio::join!(self.run_reporting(), self.run_local_expansion(&is_deleted), in_use);
    }

    /// Mounts a volume, unless it is already mounted. After a failure, [`Mounter::unmount`] must still be called for
    /// the pod.
    ///
    /// # Errors
    /// See [`MountError`].
    pub async fn mount(&self, request: MountRequest<'_>) -> Result<MountedVolume, MountError> {
        let MountRequest { name, fs_group, cancelled } = request;
        let _pod = self.pod_locks.of(&name.uid).lock_owned().await;
        let volume = unless_cancelled(cancelled, self.api.describe(name.clone())).await?;
        let target = layout::target(&name.uid, &volume);
        let earlier = self.records.get(&target);
        let record = MountRecord {
            target,
            is_mount_point: volume.csi.is_none() || earlier.as_ref().is_some_and(|earlier| earlier.is_mount_point),
            namespace: name.namespace,
            pod: name.pod,
            pod_uid: name.uid,
            volume: name.volume,
            claim: volume.claim.clone(),
            fs_group,
            boot_id: self.boot_id.clone(),
            ..MountRecord::default()
        };

        if let Some(other) = earlier.filter(|other| other.claim != record.claim) {
            return Err(MountError::Precondition(format!(
                "the volume {:?} has the same path on the node, because an inline volume and a PersistentVolume are \
                 both named {:?}: rename the inline volume",
                other.volume, volume.name
            )));
        }

        match (&volume.host_path, &volume.csi) {
            (Some(source), _) => Ok(MountedVolume::HostPath(source.clone())),
            (_, Some(csi)) => self.mount_by_driver(record, &volume, csi, cancelled).await,
            _ => {
                let name = record.name();
                let mounted = self.mount_file_system(record, &volume, cancelled).await?;
                // The pod starts even if expansion fails. The error appears on the PersistentVolumeClaim and in the
                // pod's events.
                if volume.grow_to_bytes > 0 && Box::pin(self.grow_local(&name, &volume)).await.is_err() {
                    self.queue_expansion(name);
                }
                Ok(mounted)
            }
        }
    }

    async fn mount_file_system(
        &self,
        record: MountRecord,
        volume: &VolumeDescription,
        cancelled: &Notify,
    ) -> Result<MountedVolume, MountError> {
        let is_share = !volume.nfs_share.is_empty();
        let takes_group = !(is_share || volume.read_only);
        let mut source = Source::Share;
        if !is_share {
            let (path, kind) = unless_cancelled(cancelled, find_local(volume)).await?;
            if volume.block {
                return Ok(MountedVolume::Device(path));
            }
            if kind == Source::Directory && volume.mount_options.is_empty() {
                return Ok(MountedVolume::LocalDirectory { path, takes_group });
            }
            if kind == Source::Disk {
                let _volume = self.volume_locks.of(&path.to_string_lossy()).lock_owned().await;
                file_systems::format_if_blank(volume).await?;
            }
            source = kind;
        }

        self.records.save(&record).await?;
        let path = (self.on_machine)(&record.target);
        unless_cancelled(cancelled, file_systems::mount(source, volume, &path)).await?;
        let users = self.records.select(|other| other.namespace == record.namespace && other.claim == record.claim);
        Ok(MountedVolume::Directory { path, takes_group: takes_group && users.len() == 1 })
    }

    /// The names of the pod's volumes whose mount has disappeared. [`Mounter::mount`] restores them.
    #[must_use]
    pub fn lost_mounts(&self, pod_uid: &str) -> Vec<String> {
        let records = self.records.select(|record| record.pod_uid == pod_uid);
        records.into_iter().filter(|record| self.lacks_mount(record)).map(|record| record.volume).collect()
    }

    fn lacks_mount(&self, record: &MountRecord) -> bool {
        record.is_mount_point && !mount_points::is_mounted(&(self.on_machine)(&record.target)).unwrap_or(false)
    }

    /// Whether the pod has anything to unmount.
    #[must_use]
    pub fn has_mounts(&self, pod_uid: &str) -> bool {
        !self.records.select(|record| record.pod_uid == pod_uid).is_empty()
    }

    /// Unmounts the volumes of a pod. Returns the failures, by the volume's name.
    pub async fn unmount(&self, pod_uid: &str) -> Vec<(String, MountError)> {
        let _pod = self.pod_locks.of(pod_uid).lock_owned().await;
        let mut failures = Vec::new();
        for record in self.records.select(|record| record.pod_uid == pod_uid) {
            if let Err(error) = self.unmount_one(&record).await {
                failures.push((record.volume, error));
            }
        }
        failures
    }

    async fn unmount_one(&self, record: &MountRecord) -> Result<(), MountError> {
        if record.progress == Progress::Mounted {
            // This is not persisted, because an unmount must work on a full disk.
            self.records.remember(MountRecord { progress: Progress::Uncertain, ..record.clone() });
        }
        if let Some(csi) = &record.csi {
            return self.unmount_by_driver(record, csi).await;
        }

        file_systems::unmount(&(self.on_machine)(&record.target)).await?;
        self.remove_mount_point(&record.target).await?;
        self.records.remove(record).await
    }

    /// Removes a former target or staging path, and any directories left empty.
    async fn remove_mount_point(&self, path: &Path) -> Result<(), MountError> {
        let parents: Vec<PathBuf> = layout::own_parents(path).map(|dir| (self.on_machine)(dir)).collect();
        let path = (self.on_machine)(path);
        blocking(move || {
            mount_points::remove(&path)?;
            // These steps fail for a file that is missing, and for a directory that other volumes still use.
            let _ = std::fs::remove_file(path.with_file_name(driver_volumes::VOL_DATA_FILE));
            for dir in parents {
                let _ = std::fs::remove_dir(dir);
            }
            Ok(())
        })
        .await
    }

    fn confirmed(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.confirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn unless_cancelled<T>(
    cancelled: &Notify,
    wait: impl Future<Output = Result<T, MountError>>,
) -> Result<T, MountError> {
    tokio::select! {
        biased;
        () = cancelled.notified() => Err(MountError::Cancelled),
        result = wait => result,
    }
}

/// The real path of a `local` volume, and its kind. A missing directory is not created, because its disk may be
/// missing.
async fn find_local(volume: &VolumeDescription) -> Result<(PathBuf, Source), MountError> {
    let specified = volume.local_path.clone();
    let wants_device = volume.block;
    blocking(move || {
        let path_error = |why: &str| MountError::Precondition(format!("spec.local.path: path {specified:?} {why}"));
        let unreadable = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => path_error(
                "does not exist on this node: mount its disk or restore it; create it only if the volume is new",
            ),
            _ => path_error(&format!("cannot be read: {error}")),
        };

        if !specified.starts_with('/') {
            return Err(path_error("is relative: want one that begins with /"));
        }

        let path = Path::new(&specified).canonicalize().map_err(unreadable)?;
        match path.metadata().map_err(unreadable)?.file_type() {
            kind if kind.is_block_device() => Ok((path, Source::Disk)),
            _ if wants_device => Err(path_error("is no block device, as volumeMode Block needs")),
            kind if kind.is_dir() => Ok((path, Source::Directory)),
            _ => Err(path_error("is neither a directory nor a block device")),
        }
    })
    .await
}
