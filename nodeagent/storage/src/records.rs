//! The records of the node's mounts: one JSON file for each volume of each pod. A record holds everything that an
//! unmount needs, so a pod can be torn down without the API server, and after its objects are deleted. It contains no
//! secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use minipod_component_base::lock;
use minipod_fs::replace::sync_parent;
use minipod_fs::{FileError, file_error, ignore_disk_failure};
use minipod_proto::v1::PodVolumeName;
use minipod_scrub::protected::ProtectedFile;
use serde::{Deserialize, Serialize};

use crate::error::{MountError, blocking};
use crate::layout::sha256;

/// A volume of a pod that is mounted, or may be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct MountRecord {
    pub namespace: String,
    pub pod: String,
    pub pod_uid: String,
    /// The name in the pod's `spec.volumes`.
    pub volume: String,
    /// The name of the PersistentVolumeClaim. Empty for an inline volume.
    pub claim: String,
    pub fs_group: Option<u32>,
    /// The target as a kubelet path, not mapped to the host. Unique among the records.
    pub target: PathBuf,
    /// `None` for a file system that the node agent mounts itself.
    pub csi: Option<CsiRecord>,
    pub progress: Progress,
    /// Whether the target has to be a mount point. Some drivers only write files there.
    pub is_mount_point: bool,
    /// The boot id at the time of the mount. No mount survives a reboot.
    pub boot_id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CsiRecord {
    pub driver: String,
    pub handle: String,
    /// `None` if the volume is not staged.
    pub staging: Option<PathBuf>,
    pub needs_attachment: bool,
    /// The size at the last mount or expansion.
    pub size_bytes: i64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// The driver has nothing to undo: it has not been called, or has rejected the first call.
    Reserved,
    /// A mount or an unmount has begun.
    #[default]
    Uncertain,
    /// The mount has succeeded.
    Mounted,
}

impl MountRecord {
    pub(crate) fn name(&self) -> PodVolumeName {
        let MountRecord { namespace, pod, pod_uid, volume, .. } = self.clone();
        PodVolumeName { namespace, pod, uid: pod_uid, volume }
    }
}

impl CsiRecord {
    /// The volume's name in a Node's `status.volumesInUse`.
    pub(crate) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }
}

#[derive(Debug)]
struct Entry {
    record: MountRecord,
    /// When to check whether the volume has to be expanded or published again.
    check_at: Option<Instant>,
}

/// All records, keyed by target path.
#[derive(Debug)]
pub(crate) struct MountRecords {
    dir: PathBuf,
    entries: Mutex<BTreeMap<PathBuf, Entry>>,
}

impl MountRecords {
    /// Reads the records from before the agent's restart. One that cannot be repaired is an error: without it, its
    /// volume could be detached while a pod writes to it.
    pub(crate) fn load(dir: PathBuf) -> Result<MountRecords, FileError> {
        let files = match ProtectedFile::list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(file_error("list", &dir))?,
        };

        let mut entries = BTreeMap::new();
        for path in files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "json")) {
            let read = protected(path).read().and_then(|bytes| Ok(serde_json::from_slice::<MountRecord>(&bytes)?));
            let record = read.map_err(file_error("read the record of a mounted volume", path))?;
            entries.insert(record.target.clone(), Entry { record, check_at: Some(Instant::now()) });
        }

        Ok(MountRecords { dir, entries: Mutex::new(entries) })
    }

    pub(crate) fn get(&self, target: &Path) -> Option<MountRecord> {
        lock(&self.entries).get(target).map(|entry| entry.record.clone())
    }

    pub(crate) fn select(&self, selects: impl Fn(&MountRecord) -> bool) -> Vec<MountRecord> {
        lock(&self.entries).values().map(|entry| &entry.record).filter(|record| selects(record)).cloned().collect()
    }

    pub(crate) fn pods(&self) -> BTreeSet<String> {
        lock(&self.entries).values().map(|entry| entry.record.pod_uid.clone()).collect()
    }

    /// The volumes that must stay attached to the node.
    pub(crate) fn in_use(&self) -> BTreeSet<String> {
        let entries = lock(&self.entries);
        let of_drivers = entries.values().filter_map(|entry| entry.record.csi.as_ref());
        of_drivers.filter(|csi| csi.needs_attachment).map(CsiRecord::unique_name).collect()
    }

    /// Schedules a check of the selected records, unless an earlier one is scheduled.
    pub(crate) fn check_at(&self, time: Instant, selects: impl Fn(&MountRecord) -> bool) {
        for entry in lock(&self.entries).values_mut().filter(|entry| selects(&entry.record)) {
            entry.check_at = Some(entry.check_at.map_or(time, |planned| planned.min(time)));
        }
    }

    /// The pod's records whose check is due. Each is returned once.
    pub(crate) fn take_due(&self, pod_uid: &str, now: Instant) -> Vec<MountRecord> {
        let mut due = Vec::new();
        for entry in lock(&self.entries).values_mut().filter(|entry| entry.record.pod_uid == pod_uid) {
            if entry.check_at.take_if(|time| *time <= now).is_some() {
                due.push(entry.record.clone());
            }
        }
        due
    }

    /// Returns once the record is durable on disk.
    pub(crate) async fn save(&self, record: &MountRecord) -> Result<(), MountError> {
        if self.get(&record.target).as_ref() == Some(record) {
            return Ok(());
        }
        let path = self.path(record);
        let copy = record.clone();
        blocking(move || Ok(write(&path, &copy).map_err(file_error("write", &path))?)).await?;
        self.remember(record.clone());
        Ok(())
    }

    /// Changes a record in memory only.
    pub(crate) fn remember(&self, record: MountRecord) {
        let mut entries = lock(&self.entries);
        let check_at = entries.get(&record.target).and_then(|entry| entry.check_at);
        entries.insert(record.target.clone(), Entry { record, check_at });
    }

    /// Removes the record durably. It must not reappear after a power failure, because the volume and its driver may be
    /// gone by then.
    pub(crate) async fn remove(&self, record: &MountRecord) -> Result<(), MountError> {
        let path = self.path(record);
        blocking(move || {
            let removed = protected(&path).remove();

            // A record that a failed disk keeps only makes the next agent repeat the unmount.
            Ok(ignore_disk_failure(removed).map_err(file_error("remove", &path))?)
        })
        .await?;
        lock(&self.entries).remove(&record.target);
        Ok(())
    }

    fn path(&self, record: &MountRecord) -> PathBuf {
        let hash = sha256(record.target.as_os_str().as_encoded_bytes());
        self.dir.join(format!("{}_{}.json", record.pod_uid, &hash[..16]))
    }
}

fn write(path: &Path, record: &MountRecord) -> io::Result<()> {
    if let Some(dir) = path.parent().filter(|dir| !dir.exists()) {
        std::fs::create_dir_all(dir)?;
        sync_parent(dir)?;
    }
    protected(path).write(&serde_json::to_vec(record)?)
}

fn protected(path: &Path) -> ProtectedFile {
    let remedy = format!("reboot the node, which ends the mount, and then run `rm {}*`", path.display());
    let is_valid = |bytes: &[u8]| serde_json::from_slice::<MountRecord>(bytes).is_ok();
    ProtectedFile::new(path).validated_by(is_valid).editable().with_remedy(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_volume_is_in_use_until_its_last_record_is_gone() {
        let dir = tempfile::tempdir().expect("tempdir");
        let load = || MountRecords::load(dir.path().join("mounts"));
        let csi = CsiRecord { driver: "d".into(), handle: "h".into(), needs_attachment: true, ..CsiRecord::default() };
        let both = ["/a", "/b"].map(|path| MountRecord {
            target: path.into(),
            csi: Some(csi.clone()),
            ..MountRecord::default()
        });
        for record in &both {
            load().expect("loaded").save(record).await.expect("saved");
        }

        for record in &both {
            let records = load().expect("loaded");
            assert_eq!(Vec::from_iter(records.in_use()), ["kubernetes.io/csi/d^h"]);
            records.remove(record).await.expect("removed");
        }

        assert!(load().expect("loaded").in_use().is_empty());
        std::fs::write(dir.path().join("mounts/damaged.json"), "{").expect("written");
        assert!(load().expect_err("damaged").to_string().contains("damaged.json"));
    }

    #[tokio::test]
    async fn a_missing_record_returns_from_its_copy() {
        let dir = tempfile::tempdir().expect("tempdir");
        let load = || MountRecords::load(dir.path().join("mounts")).expect("loaded");
        let record = MountRecord { target: "/a".into(), pod_uid: "u".into(), ..MountRecord::default() };
        let path = load().path(&record);
        load().save(&record).await.expect("saved");

        std::fs::remove_file(&path).expect("removed");
        assert_eq!(load().get(&record.target).as_ref(), Some(&record));
    }
}
