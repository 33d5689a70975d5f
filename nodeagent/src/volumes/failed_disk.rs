//! Handles a *disk*, the btrfs image of a PVC with a standby copy, that can no longer be
//! written. All functions block.
//!
//! After a failed write, btrfs *aborts*: it refuses all writes until it is mounted again, and even reads of what has
//! changed since its last commit fail. A new mount replays the log of synced writes, but only if the image is writable.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_fs::{FileError, file_error, is_disk_failure};
use minipod_podshim::mounts::new_mount;
use minipod_proto::v1::Time;

use super::claims;
use super::disk::{BtrfsDisk, run};
use crate::clock::boot_ms;
use crate::paths::{Paths, PodPaths};
use crate::report::chain;

/// btrfs commits every 30 s, and a commit takes a moment.
const MAX_UNCOMMITTED_MS: i64 = 35_000;
/// An image that fails again at once must not be mounted every few seconds.
const REMOUNT_EVERY_MS: u64 = 30_000;

impl BtrfsDisk {
    /// Tries to remove a directory that does not exist, because a write that succeeds would cost a commit of 200 KiB.
    /// Unlike [`BtrfsDisk::is_read_only`], this waits for a frozen disk.
    fn refuses_writes(&self) -> bool {
        let removed = std::fs::remove_dir(self.top.join("write-test"));
        removed.is_err_and(|error| error.kind() == ErrorKind::ReadOnlyFilesystem)
    }

    /// Whether the image exists, but is read-only or not mounted.
    pub(super) fn awaits_remount(&self) -> bool {
        self.file().exists() && (self.is_read_only() || !self.is_mounted())
    }

    /// Whether the file system that holds the image has failed.
    #[must_use]
    pub fn is_on_failed_disk(&self) -> bool {
        File::options().write(true).open(self.file()).is_err_and(|error| is_disk_failure(&error))
    }
}

/// Whether `dir`, a PVC's directory, is on a disk that refuses writes.
#[must_use]
pub fn is_failed_volume(dir: &Path) -> bool {
    BtrfsDisk::of_directory(dir).is_some_and(|disk| disk.is_read_only())
}

/// Removes a pod's links to failed volumes, which would keep them from being mounted again. The pod must not have run
/// since the boot.
///
/// # Errors
/// When a link cannot be removed.
pub fn unlink_failed_volumes(pod: &PodPaths) -> Result<(), FileError> {
    for entry in std::fs::read_dir(pod.data.join("volumes")).into_iter().flatten().flatten() {
        if entry.path().read_link().is_ok_and(|dir| is_failed_volume(&dir)) {
            minipod_fs::remove::file(&entry.path())?;
        }
    }

    Ok(())
}

/// Finds the PVCs whose own image has failed.
#[derive(Debug)]
pub struct FailedVolumes {
    paths: Paths,
    /// For each link to an image that has been unmounted, when that happened, on the boot clock. An entry stays until
    /// the image works.
    remounts: Mutex<BTreeMap<PathBuf, u64>>,
}

impl FailedVolumes {
    /// Looks at nothing yet.
    #[must_use]
    pub fn new(paths: Paths) -> Self {
        Self { paths, remounts: Mutex::default() }
    }

    /// Mounts the failed images that no pod uses again, and returns the directories of the PVCs that stay unwritable.
    pub fn find_or_repair(&self) -> Vec<PathBuf> {
        let mut remounts = lock(&self.remounts);
        remounts.retain(|dir, _| lacks_writable_mount(dir));

        let mut failed: BTreeSet<PathBuf> = remounts.keys().cloned().collect();
        failed.extend(self.links_to_failed_images());
        for dir in &failed {
            let is_due = remounts.get(dir).is_none_or(|last_ms| boot_ms() >= last_ms + REMOUNT_EVERY_MS);
            if is_due && self.remount_if_unused(dir) {
                remounts.insert(dir.clone(), boot_ms());
            }
        }

        failed.into_iter().filter(|dir| lacks_writable_mount(dir) && !is_replaced_copy(dir)).collect()
    }

    fn links_to_failed_images(&self) -> Vec<PathBuf> {
        let all_claims = std::path::absolute(self.paths.claims()).unwrap_or_else(|_| self.paths.claims());
        if !BtrfsDisk::all(&all_claims).iter().any(BtrfsDisk::refuses_writes) {
            return Vec::new();
        }

        let entries = std::fs::read_dir(&all_claims).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|dir| is_failed_volume(dir)).collect()
    }

    /// Returns whether it has tried.
    fn remount_if_unused(&self, dir: &Path) -> bool {
        let Some(disk) = BtrfsDisk::of_directory(dir) else { return false };
        if !claims::pods_linked_to(&self.paths, |target| target.file_name() == dir.file_name()).is_empty() {
            return false;
        }

        // A `ReadableVolume` relies on the image staying as it is.
        let Some(_lock) = File::open(disk.file()).ok().filter(|image| image.try_lock().is_ok()) else { return false };

        // The mount fails while anything has a file of the aborted disk open.
        match disk.unmount().and_then(|()| disk.mount()) {
            Ok(()) => tracing::warn!(image = %disk.file().display(), "a volume was read-only, and is mounted again"),
            Err(error) => tracing::error!(error = chain(&error), "a read-only volume cannot be mounted again yet"),
        }
        true
    }
}

fn lacks_writable_mount(dir: &Path) -> bool {
    BtrfsDisk::of_directory(dir).is_some_and(|disk| disk.awaits_remount())
}

fn is_replaced_copy(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// The files of a PVC, for an operation that only reads them. For an aborted disk they are those of its last commit.
#[derive(Debug)]
pub struct ReadableVolume {
    /// The top of the files. It is valid in this process, while this value exists.
    pub root: PathBuf,
    /// `Some` if writes after this time, in Unix milliseconds, may be missing.
    pub complete_until_ms: Option<i64>,
    /// The shared lock on the image, and its second mount.
    _held: Vec<OwnedFd>,
}

impl ReadableVolume {
    /// `dir` is the PVC's directory.
    ///
    /// # Errors
    /// When the image of an aborted disk cannot be read.
    pub fn open(dir: &Path) -> Result<Self, FileError> {
        let in_place = Self { root: dir.to_owned(), complete_until_ms: None, _held: Vec::new() };
        let Some(disk) = BtrfsDisk::of_directory(dir) else { return Ok(in_place) };

        // If the pending writes cannot be stored, the disk aborts now, and not in the middle of the operation.
        let _ = disk.sync();
        if !disk.is_read_only() {
            return Ok(in_place);
        }

        let opened = Self::of_last_commit(&disk, dir).map_err(file_error("read", &disk.file()))?;
        Ok(opened.unwrap_or(in_place))
    }

    /// `None` if the disk works again.
    fn of_last_commit(disk: &BtrfsDisk, dir: &Path) -> io::Result<Option<Self>> {
        let image = File::open(disk.file())?;
        image.lock_shared()?;
        if !disk.is_read_only() {
            return Ok(None);
        }

        let last_write = Time::from(image.metadata()?.modified()?);
        let mut held = vec![OwnedFd::from(image)];
        let root = match mount_again(disk) {
            Ok(mount) => {
                let subvolume = dir.read_link()?.file_name().unwrap_or_default().to_owned();
                let root = Path::new(&format!("/proc/self/fd/{}", mount.as_raw_fd())).join(subvolume);
                held.push(mount);
                root
            }
            // Before Linux 6.7, an image can have only one mount. Reads that fail there end the operation.
            Err(error) => {
                tracing::warn!(%error, image = %disk.file().display(), "a failed volume is read through its old mount");
                dir.to_owned()
            }
        };

        Ok(Some(Self { root, complete_until_ms: Some(last_write.unix_ms() - MAX_UNCOMMITTED_MS), _held: held }))
    }
}

/// Mounts the image read-only on a loop device of its own. The mount is detached, so both go away with the descriptor.
fn mount_again(disk: &BtrfsDisk) -> io::Result<OwnedFd> {
    let attached = run(Command::new("losetup").args(["--find", "--show", "--read-only"]).arg(disk.file()))?;
    let device = attached.trim();

    let options = [
        (c"source".to_owned(), Some(CString::new(device)?)),
        (c"ro".to_owned(), None),
        (c"rescue".to_owned(), Some(c"nologreplay".to_owned())),
    ];
    let mounted = new_mount(c"btrfs", &options, libc::MOUNT_ATTR_RDONLY);

    // The kernel defers this while the device is in use.
    run(Command::new("losetup").args(["--detach", device]))?;
    Ok(mounted?)
}
