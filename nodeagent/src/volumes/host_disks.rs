//! Remembers which file system holds each host path that pods write to. The mount point of a disk that is not mounted
//! is an empty directory, and a database must not start on it. Nor does a Compose service get a new directory in the
//! place of one that has disappeared.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use minipod_component_base::hash::fnv1a;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error, mountinfo};
use minipod_proto::Resource;
use minipod_proto::host_paths::RESTORE_DIRECTORY;
use minipod_proto::network_names::PROJECT_LABEL;
use minipod_proto::v1::Pod;
use minipod_volume_binding::writers::{Storage, written_by};
use serde::{Deserialize, Serialize};

use crate::kubelet_dirs::KubeletDirs;

/// Annotation of a pod: the comma-separated file systems on which it may start with an empty host path.
pub const ACCEPT_DISK: &str = "minipod.dev/accept-disk";
/// udev links each file system's UUID to its device.
const BY_UUID: &str = "/dev/disk/by-uuid";
/// These derive the id that `statvfs` reports from their UUID. That serves where udev does not run, as in a container.
const ID_FROM_UUID: [&[u8]; 2] = [b"ext4", b"btrfs"];
/// Many systems empty this directory at each boot, even if it is on a disk.
const CLEARED_AT_BOOT: &str = "/tmp";
/// These are empty after each boot.
const MEMORY_FILE_SYSTEMS: [&[u8]; 3] = [b"tmpfs", b"ramfs", b"devtmpfs"];

/// A host path cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HostDiskError {
    /// The path has no files, and is on another file system than before.
    #[error(
        "the host path {} is empty or missing, and is on the file system {found} instead of {recorded}: mount its \
         disk{advice}",
        path.display()
    )]
    Changed {
        /// The host path.
        path: PathBuf,
        /// Its file system at its last use.
        recorded: String,
        /// Its file system now.
        found: String,
        /// Continues the message.
        advice: String,
    },
    /// The directory of a Compose service is missing from its file system.
    #[error(
        "the host path {} is gone, and the service would start without its data: move it back, or restore a backup. To \
         start empty, create it with mkdir",
        .0.display()
    )]
    Vanished(PathBuf),
    /// A restore would write below the mount point of a disk that is not mounted.
    #[error(
        "the host path {} was on a disk at {}, which is not mounted: mount it, or a new one. To restore without that \
         disk, create a file in the path, and add --overwrite",
        path.display(),
        mount_point.display()
    )]
    NotMounted {
        /// The host path.
        path: PathBuf,
        /// Where its disk was.
        mount_point: PathBuf,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// The file of one path. This is a stored format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DiskRecord {
    path: PathBuf,
    /// `UUID=…`, or else `TYPE:ID` or `TYPE:SOURCE`.
    file_system: String,
    mount_point: PathBuf,
    /// Whether a Compose service has used the path, so that it is not created again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_guarded: bool,
}

/// The directory of the records.
#[derive(Debug, Clone)]
pub struct HostDisks(pub PathBuf);

impl HostDisks {
    /// Checks the host paths to which a pod writes, and records their file systems.
    ///
    /// # Errors
    /// When the pod must wait.
    pub fn check_pod(&self, pod: &Pod, dirs: &KubeletDirs) -> Result<(), HostDiskError> {
        for (volume, storage) in written_by(pod) {
            let Storage::HostPath(path) = storage else { continue };
            let path = dirs.on_machine(Path::new(path));
            self.check_for_pod(pod, &path)?;

            if pod.meta().labels.contains_key(PROJECT_LABEL) && is_created_on_demand(pod, volume) {
                self.guard(&path)?;
            }
        }

        Ok(())
    }

    /// Fails if a recorded path has existed at an earlier call, and is missing now.
    fn guard(&self, path: &Path) -> Result<(), HostDiskError> {
        if path.starts_with(CLEARED_AT_BOOT) {
            return Ok(());
        }

        let Some(record) = read_record(&self.file_of(path)) else { return Ok(()) };
        match (record.is_guarded, path.try_exists().unwrap_or(true)) {
            (true, false) => return Err(HostDiskError::Vanished(path.to_owned())),
            (false, true) => self.store(path, Some(&DiskRecord { is_guarded: true, ..record })),
            _ => {}
        }
        Ok(())
    }

    /// Checks one path to which a pod writes, and records its file system.
    ///
    /// # Errors
    /// When the pod must wait.
    pub fn check_for_pod(&self, pod: &Pod, path: &Path) -> Result<(), HostDiskError> {
        let accepted = pod.meta().annotations.get(ACCEPT_DISK).map_or("", String::as_str);
        let mut checked = self.check(path, accepted);

        if let Err(HostDiskError::Changed { found, advice, .. }) = &mut checked {
            let all = Vec::from_iter([accepted, found].into_iter().filter(|disk| !disk.is_empty())).join(",");
            *advice = format!(
                ". To start without that data, run: minictl annotate pod/{} -n {} --overwrite {ACCEPT_DISK}={all}",
                pod.name(),
                pod.namespace()
            );
        }
        checked
    }

    /// Checks one path, and records its file system. `accepted` is a value of [`ACCEPT_DISK`].
    ///
    /// # Errors
    /// When the path must not be used.
    pub fn check(&self, path: &Path, accepted: &str) -> Result<(), HostDiskError> {
        let Some(FileSystem { name: found, mount_point, is_in_memory }) = FileSystem::of(path)? else { return Ok(()) };
        let file = self.file_of(path);

        match read_record(&file).map(|record| record.file_system) {
            Some(recorded) if recorded == found => return Ok(()),
            Some(recorded) if has_no_files(path) && accepted.split(',').all(|disk| disk != found) => {
                return Err(HostDiskError::Changed { path: path.to_owned(), recorded, found, advice: String::new() });
            }
            _ => {}
        }

        let record = DiskRecord { path: path.to_owned(), file_system: found, mount_point, is_guarded: false };
        self.store(path, (!is_in_memory).then_some(&record));
        Ok(())
    }

    /// A full or failed data disk must not keep a pod from its own disk. The next start tries again.
    fn store(&self, path: &Path, record: Option<&DiskRecord>) {
        if let Err(error) = self.write(&self.file_of(path), record) {
            tracing::warn!(%error, path = %path.display(), "the file system of a host path is not recorded");
        }
    }

    /// Checks a path that a restore is about to fill. That may be on a new disk in the place of the old one.
    ///
    /// # Errors
    /// When the path must not be written.
    pub fn check_for_restore(&self, path: &Path) -> Result<(), HostDiskError> {
        let Some((record, found)) = read_record(&self.file_of(path)).zip(FileSystem::of(path)?) else { return Ok(()) };
        let is_unmounted = record.mount_point != found.mount_point && record.mount_point.starts_with(found.mount_point);

        if is_unmounted && has_no_files(path) {
            return Err(HostDiskError::NotMounted { path: path.to_owned(), mount_point: record.mount_point });
        }
        Ok(())
    }

    /// The recorded paths. Forgets those that somebody has deleted from their file system, unless they are guarded.
    #[must_use]
    pub fn prune(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for entry in std::fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let Some(DiskRecord { path, file_system, is_guarded, .. }) = read_record(&entry.path()) else { continue };
            let is_mounted = || FileSystem::of(&path).ok().flatten().is_some_and(|found| found.name == file_system);

            if !is_guarded && !path.try_exists().unwrap_or(true) && is_mounted() {
                let _ = std::fs::remove_file(entry.path());
            } else {
                paths.push(path);
            }
        }

        paths
    }

    fn file_of(&self, path: &Path) -> PathBuf {
        let normalized: PathBuf = path.components().collect();
        self.0.join(format!("{:016x}", fnv1a(normalized.as_os_str().as_encoded_bytes().iter().copied())))
    }

    fn write(&self, file: &Path, record: Option<&DiskRecord>) -> std::io::Result<()> {
        let Some(record) = record else { return minipod_fs::ignore_absence(std::fs::remove_file(file)) };

        std::fs::create_dir_all(&self.0)?;
        replace(
            file,
            &file.with_extension("new"),
            &serde_json::to_vec(record)?,
            ReadableBy::Owner,
            Fsync::ContentAndName,
        )
    }
}

fn is_created_on_demand(pod: &Pod, volume: &str) -> bool {
    let source =
        pod.spec().volumes.iter().find(|other| other.name == volume).and_then(|found| found.host_path.as_ref());
    source.is_some_and(|source| matches!(source.r#type.as_str(), "" | "DirectoryOrCreate"))
}

fn read_record(file: &Path) -> Option<DiskRecord> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

/// Whether a path is missing, an empty file, or a directory with nothing but such directories. Other programs create
/// those below a mount point.
#[must_use]
pub fn has_no_files(path: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(path) else {
        return path.metadata().map_or(true, |found| found.is_file() && found.len() == 0);
    };

    entries.flatten().all(|entry| {
        let is_ignored = ["lost+found", RESTORE_DIRECTORY].iter().any(|name| entry.file_name() == *name);
        is_ignored || (entry.file_type().is_ok_and(|kind| kind.is_dir()) && has_no_files(&entry.path()))
    })
}

struct FileSystem {
    /// See [`DiskRecord::file_system`].
    name: String,
    mount_point: PathBuf,
    is_in_memory: bool,
}

impl FileSystem {
    /// The file system that has a path, or would get it.
    fn of(path: &Path) -> Result<Option<FileSystem>, FileError> {
        // Looking inside a directory makes an automounter mount its disk.
        let Some(existing) = path.ancestors().find_map(|path| path.canonicalize().ok()) else { return Ok(None) };
        let _ = existing.join(".").metadata();

        let table = Path::new("/proc/thread-self/mountinfo");
        let mounts = std::fs::read(table).map_err(file_error("read", table))?;
        let outer = mountinfo::parse(&mounts).filter(|mount| existing.starts_with(mount.point()));
        let Some(mount) = outer.max_by_key(|mount| mount.point().as_os_str().len()) else { return Ok(None) };

        let source = mount.source();
        let kind = String::from_utf8_lossy(mount.file_system);
        let id = ID_FROM_UUID.contains(&mount.file_system).then(|| rustix::fs::statvfs(&existing).ok()).flatten();
        let name = match (id, uuid_of(&source, Path::new(BY_UUID))) {
            (_, Some(uuid)) => format!("UUID={uuid}"),
            (Some(found), None) => format!("{kind}:{:016x}", found.f_fsid),
            (None, None) => format!("{kind}:{}", source.display()),
        };
        // The name is part of a list, and of a command.
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"=:/.-@".contains(letter), "_");
        let is_in_memory = MEMORY_FILE_SYSTEMS.contains(&mount.file_system);
        Ok(Some(FileSystem { name, mount_point: mount.point(), is_in_memory }))
    }
}

fn uuid_of(device: &Path, links: &Path) -> Option<String> {
    let number = device.metadata().ok().filter(|_| device.is_absolute())?.rdev();
    let mut entries = std::fs::read_dir(links).ok()?.flatten();
    let link =
        entries.find(|entry| number != 0 && entry.path().metadata().is_ok_and(|found| found.rdev() == number))?;

    link.file_name().into_string().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path whose record names another disk.
    fn moved(dir: &Path) -> (HostDisks, PathBuf) {
        let disks = HostDisks(dir.join("records"));
        let path = dir.join("mount/data");
        let record = DiskRecord {
            path: path.clone(),
            file_system: "UUID=old".to_owned(),
            mount_point: dir.join("mount"),
            is_guarded: false,
        };

        disks.write(&disks.file_of(&path), Some(&record)).expect("recorded");
        (disks, path)
    }

    #[test]
    fn a_path_without_files_waits_for_its_disk_until_the_new_one_is_accepted() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disks, path) = moved(dir.path());
        assert!(disks.check(&path, "").is_err(), "it is missing");
        assert_eq!(disks.prune(), std::slice::from_ref(&path));

        std::fs::create_dir_all(path.join("empty/too")).expect("created");
        let Err(HostDiskError::Changed { recorded, found, .. }) = disks.check(&path, "UUID=other") else {
            panic!("the empty path is used");
        };
        assert_eq!(recorded, "UUID=old");

        disks.check(&path, &format!("UUID=other,{found}")).expect("accepted");
        disks.check(&path, "").expect("recorded");
    }

    #[test]
    fn data_that_was_copied_to_another_disk_needs_no_command() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disks, path) = moved(dir.path());
        std::fs::create_dir_all(path.join("base")).expect("created");
        std::fs::write(path.join("base/table"), "rows").expect("written");
        disks.check(&path, "").expect("it has files");

        std::fs::remove_dir_all(&path).expect("removed");
        disks.check(&path, "").expect("its owner has emptied it");
        assert_eq!(disks.prune(), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_guarded_path_is_created_only_once() {
        let dir = tempfile::tempdir_in("/var/tmp").expect("a directory");
        let disks = HostDisks(dir.path().join("records"));
        let path = dir.path().join("data");
        let start = || disks.check(&path, "").and_then(|()| disks.guard(&path));

        start().and_then(|()| start()).expect("it has never existed");
        std::fs::create_dir(&path).expect("created");
        start().expect("it exists");

        std::fs::rename(&path, dir.path().join("away")).expect("renamed");
        assert_eq!(disks.prune(), std::slice::from_ref(&path));
        assert!(matches!(start(), Err(HostDiskError::Vanished(_))));

        std::fs::create_dir(&path).expect("created");
        start().expect("its owner wants to start empty");
    }

    #[test]
    fn a_restore_takes_a_new_disk_but_not_the_bare_mount_point() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disks, path) = moved(dir.path());
        assert!(matches!(disks.check_for_restore(&path), Err(HostDiskError::NotMounted { .. })));

        let mount_point = FileSystem::of(&path).expect("the mounts").expect("a file system").mount_point;
        let replaced =
            DiskRecord { path: path.clone(), file_system: "UUID=old".to_owned(), mount_point, is_guarded: false };
        disks.write(&disks.file_of(&path), Some(&replaced)).expect("recorded");
        disks.check_for_restore(&path).expect("another disk is in its place");
    }

    #[test]
    fn a_device_is_found_by_its_number() {
        let links = tempfile::tempdir().expect("a directory");
        for (uuid, device) in [("first", "/dev/null"), ("second", "/dev/zero")] {
            std::os::unix::fs::symlink(device, links.path().join(uuid)).expect("linked");
        }

        let found = ["/dev/zero", "/dev/full", "overlay"].map(|source| uuid_of(Path::new(source), links.path()));
        assert_eq!(found, [Some("second".to_owned()), None, None]);
    }
}
