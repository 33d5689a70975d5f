//! A *disk* is a loop-mounted btrfs image that backs a PersistentVolumeClaim with a standby copy (a replica on a second
//! node). It enforces the volume's size, takes snapshots without pausing pods, and computes the difference between two
//! snapshots, whatever file system the node uses.
//!
//! ```text
//! claims/.disks/ID.img       the image file, fully preallocated
//! claims/.disks/ID/live…     the subvolume that pods use; the claim's directory is a symbolic link to it
//! claims/.disks/ID/snap-N    a read-only snapshot; it is complete if snap-N.done exists
//! ```
//!
//! While a disk is not mounted, the link dangles, and the claim's pods wait.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minipod_fs::replace::sync_parent;
use minipod_fs::{FileError, file_error, ignore_absence};
use minipod_proto::volume_work::disk_file_bytes;
use nix::mount::{MntFlags, umount2};
use nix::sys::statvfs::FsFlags;

use super::is_mount_point;

/// The subdirectory of `claims` that contains all disks.
pub const DISKS: &str = ".disks";
/// Discards would give the file's reserved blocks back to the node.
const MOUNT_OPTIONS: &str = "loop,noatime,nodiscard";
/// For an image that cannot be written. Replaying the log of synced writes would need to write.
const READ_ONLY_MOUNT_OPTIONS: &str = "loop,ro,rescue=nologreplay";

/// A handle to a btrfs disk image, which need not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BtrfsDisk {
    /// The mount point.
    pub top: PathBuf,
}

/// Why this node does not support btrfs disks, if it does not.
#[must_use]
pub fn unsupported_reason() -> Option<String> {
    if run(Command::new("btrfs").arg("version")).is_err() {
        Some("it lacks the program btrfs: install the package btrfs-progs".to_owned())
    } else if !Path::new("/dev/loop-control").exists() {
        Some("it has no loop devices: run modprobe loop".to_owned())
    } else {
        None
    }
}

/// Mounts the disks below `claims` after a boot. A disk that cannot be mounted makes its claim `Lost`.
pub fn mount_all(claims: &Path) {
    for disk in BtrfsDisk::all(claims) {
        if let Err(error) = disk.mount() {
            tracing::error!(error = crate::report::chain(&error), "the disk of a PVC cannot be mounted");
        }
    }
}

/// Runs a command. The error includes its output.
///
/// # Errors
/// When the command is missing or fails.
pub fn run(command: &mut Command) -> io::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| not_started(&program, &error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failure(&program, &output.stderr))
}

/// The error for a command that cannot be started.
#[must_use]
pub fn not_started(program: &str, error: &io::Error) -> io::Error {
    io::Error::other(format!("start {program}: {error}; a PVC with a standby copy needs the package btrfs-progs"))
}

/// The error for a command that failed with this output.
#[must_use]
pub fn failure(program: &str, stderr: &[u8]) -> io::Error {
    let words: Vec<_> = String::from_utf8_lossy(stderr).split_whitespace().take(100).map(str::to_owned).collect();
    io::Error::other(format!("{program}: {}", words.join(" ")))
}

pub(crate) fn btrfs(words: &str, paths: &[&Path]) -> io::Result<String> {
    run(Command::new("btrfs").args(words.split(' ')).args(paths))
}

impl BtrfsDisk {
    /// The disk with this id.
    #[must_use]
    pub fn at(claims: &Path, id: &str) -> BtrfsDisk {
        BtrfsDisk { top: claims.join(DISKS).join(id) }
    }

    /// The disk that a claim's directory links to; `None` for a plain directory.
    #[must_use]
    pub fn of_directory(dir: &Path) -> Option<BtrfsDisk> {
        let target = dir.read_link().ok()?;
        let id = target.strip_prefix(DISKS).ok()?.iter().next()?;
        Some(BtrfsDisk::at(dir.parent()?, id.to_str()?))
    }

    /// The disks that exist, including one that is still mounted although its image file is gone.
    #[must_use]
    pub fn all(claims: &Path) -> Vec<BtrfsDisk> {
        let entries = std::fs::read_dir(claims.join(DISKS)).into_iter().flatten().flatten();
        let names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let ids: BTreeSet<&str> = names.iter().map(|name| name.trim_end_matches(".img")).collect();

        let disks = ids.into_iter().map(|id| BtrfsDisk::at(claims, id));
        disks.filter(|disk| disk.file().exists() || disk.is_mounted()).collect()
    }

    /// The disk's id.
    #[must_use]
    pub fn id(&self) -> &str {
        self.top.file_name().and_then(OsStr::to_str).unwrap_or_default()
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.top.with_added_extension("img")
    }

    /// The size of the disk's image file; 0 if there is none.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.file().metadata().map_or(0, |meta| meta.len())
    }

    /// The size of the largest claim that fits the disk.
    pub(super) fn claim_bytes(&self) -> u64 {
        self.file_bytes().saturating_sub(disk_file_bytes(0)) / 2
    }

    /// The loop device of a mounted disk.
    pub(super) fn device(&self) -> io::Result<PathBuf> {
        let mut findmnt = Command::new("findmnt");
        Ok(run(findmnt.args(["--noheadings", "--first-only", "--output=SOURCE"]).arg(&self.top))?.trim().into())
    }

    /// The directory of a mounted disk in sysfs, see btrfs(5). Its name is the id of the file system.
    pub(crate) fn sysfs_dir(&self) -> io::Result<PathBuf> {
        let device = Path::new("devices").join(self.device()?.file_name().unwrap_or_default());
        let mut all = std::fs::read_dir("/sys/fs/btrfs")?.flatten().map(|entry| entry.path());

        let own = all.find(|file_system| file_system.join(&device).exists());
        own.ok_or_else(|| io::Error::other("/sys/fs/btrfs does not have the disk"))
    }

    pub(crate) fn is_mounted(&self) -> bool {
        is_mount_point(&self.top).unwrap_or(false)
    }

    /// The size of the file system in a mounted disk.
    pub(crate) fn file_system_bytes(&self) -> io::Result<u64> {
        let size = nix::sys::statvfs::statvfs(&self.top)?;
        Ok(size.blocks().saturating_mul(size.fragment_size()))
    }

    /// Extends an image file that has been truncated while it was mounted.
    pub(crate) fn restore_length(&self) -> io::Result<()> {
        let file = File::options().write(true).open(self.file())?;
        file.lock()?;
        reserve(&file, self.file_system_bytes()?)?;
        file.sync_all()
    }

    /// Like [`BtrfsDisk::provide`], but an existing disk that cannot grow keeps its size.
    ///
    /// # Errors
    /// When the disk cannot be created or mounted.
    pub fn provide_or_keep(&self, claim_bytes: u64) -> Result<(), FileError> {
        match self.provide(claim_bytes) {
            Err(_) if self.file().exists() || self.is_mounted() => self.mount(),
            provided => provided,
        }
    }

    /// Creates or expands the disk, so that it fits a claim of this size, and mounts it.
    ///
    /// # Errors
    /// When the node lacks the free space or the btrfs tools.
    pub fn provide(&self, claim_bytes: u64) -> Result<(), FileError> {
        let file = self.file();
        // An empty image must not take the place of a deleted one that is still in use.
        if !file.exists() && !self.is_mounted() {
            let temp_path = self.top.with_added_extension("new");
            let made =
                format(&temp_path, disk_file_bytes(claim_bytes)).and_then(|()| std::fs::rename(&temp_path, &file));
            let _ = std::fs::remove_file(&temp_path);
            made.and_then(|()| sync_parent(&file)).map_err(file_error("create the disk", &file))?;
        }
        self.mount()?;
        self.grow(claim_bytes).map_err(file_error("enlarge the disk", &file))
    }

    /// The free space within a mounted disk.
    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let size = nix::sys::statvfs::statvfs(&self.top)?;
        Ok(size.blocks_available().saturating_mul(size.fragment_size()))
    }

    /// Whether btrfs has made the disk read-only, as it does after an error.
    pub(crate) fn is_read_only(&self) -> bool {
        nix::sys::statvfs::statvfs(&self.top).is_ok_and(|state| state.flags().contains(FsFlags::ST_RDONLY))
    }

    /// Expands a nearly full disk by one step, up to what a claim of twice the size would get. Snapshots can fill a
    /// disk, because each keeps partly overwritten extents of its own.
    pub fn grow_if_nearly_full(&self, claim_bytes: u64) {
        let claim_bytes = claim_bytes.min(self.claim_bytes());
        if self.free_bytes().is_ok_and(|free_bytes| free_bytes < claim_bytes / 4) {
            // If the node has no free space, the volume is reported as nearly full, or its replication fails.
            let _ = self.grow((self.claim_bytes() + claim_bytes / 8).min(claim_bytes * 2));
        }
    }

    fn grow(&self, claim_bytes: u64) -> io::Result<()> {
        let wanted_bytes = disk_file_bytes(claim_bytes);
        let present_bytes = self.file_system_bytes()?;

        // btrfs rounds its size down to whole sectors.
        if present_bytes + (1 << 20) >= wanted_bytes && self.file_bytes() >= wanted_bytes {
            return Ok(());
        }
        if self.file_bytes() < present_bytes {
            // Filling it up would hide the damage until the next scrub.
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it is truncated or deleted"));
        }

        let file = File::options().write(true).open(self.file())?;
        // A failed preallocation truncates the file, which must not undo another thread's expansion.
        file.lock()?;
        reserve(&file, wanted_bytes)?;
        run(Command::new("losetup").arg("--set-capacity").arg(self.device()?))?;
        btrfs("filesystem resize max", &[&self.top]).map(drop)
    }

    pub(super) fn mount(&self) -> Result<(), FileError> {
        std::fs::create_dir_all(&self.top).map_err(file_error("create", &self.top))?;
        if is_mount_point(&self.top)? {
            return Ok(());
        }

        let options = if self.is_on_failed_disk() { READ_ONLY_MOUNT_OPTIONS } else { MOUNT_OPTIONS };
        let mut mount = Command::new("mount");
        mount.args(["-t", "btrfs", "-o", options]).arg(self.file()).arg(&self.top);
        run(&mut mount).map(drop).map_err(file_error("mount the disk", &self.file()))
    }

    pub(crate) fn unmount(&self) -> Result<(), FileError> {
        if self.top.exists() && is_mount_point(&self.top)? {
            umount2(&self.top, MntFlags::MNT_DETACH).map_err(|errno| file_error("unmount", &self.top)(errno.into()))?;
        }
        let _ = std::fs::remove_dir(&self.top);
        Ok(())
    }

    /// Gives the disk another id.
    ///
    /// # Errors
    /// When a file operation fails.
    pub fn rename(&self, to: &BtrfsDisk) -> Result<(), FileError> {
        self.unmount()?;
        let renamed = std::fs::rename(self.file(), to.file()).and_then(|()| sync_parent(&to.file()));
        renamed.map_err(file_error("rename", &self.file()))?;
        to.mount()
    }

    /// Deletes the disk with all its data, if it exists.
    ///
    /// # Errors
    /// When a file operation fails.
    pub fn delete(&self) -> Result<(), FileError> {
        self.unmount()?;
        ignore_absence(std::fs::remove_file(self.file())).map_err(file_error("delete", &self.file()))
    }

    /// Creates an empty subvolume, unless it exists. Returns its path.
    ///
    /// # Errors
    /// When btrfs fails.
    pub fn create_subvolume(&self, name: &str) -> Result<PathBuf, FileError> {
        let path = self.top.join(name);
        if !path.exists() {
            btrfs("subvolume create", &[&path]).map_err(file_error("create", &path))?;
        }
        Ok(path)
    }

    /// Takes a snapshot of the subvolume `from`. Returns its path.
    ///
    /// # Errors
    /// When btrfs fails.
    pub fn snapshot(&self, from: &Path, name: &str, is_read_only: bool) -> Result<PathBuf, FileError> {
        let path = self.top.join(name);
        if is_read_only {
            // btrfs flushes before a snapshot, but can leave out a page that a process is writing just then. The
            // snapshot would lack all earlier writes to that page since its last flush.
            self.sync()?;
        }
        let words = if is_read_only { "subvolume snapshot -r" } else { "subvolume snapshot" };
        btrfs(words, &[from, &path]).map_err(file_error("make the snapshot", &path))?;
        Ok(path)
    }

    /// Deletes a subvolume or a snapshot, if it exists.
    ///
    /// # Errors
    /// When btrfs fails.
    pub fn delete_subvolume(&self, name: &str) -> Result<(), FileError> {
        let path = self.top.join(name);
        if path.exists() {
            btrfs("subvolume delete", &[&path]).map_err(file_error("delete", &path))?;
            // Before Linux 6.11 each deleted subvolume leaves a quota group. Older btrfs-progs lack this command.
            let _ = btrfs("qgroup clear-stale", &[&self.top]);
        }
        Ok(())
    }

    /// The names of the subvolumes that begin with `prefix`.
    #[must_use]
    pub fn subvolumes(&self, prefix: &str) -> Vec<String> {
        let entries = std::fs::read_dir(&self.top).into_iter().flatten().flatten().filter(|it| it.path().is_dir());
        entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(|it| it.starts_with(prefix)).collect()
    }

    /// Syncs the disk, then creates the claim's directory `dir` as a link to a subvolume.
    ///
    /// # Errors
    /// When `dir` exists.
    pub fn link(&self, subvolume: &str, dir: &Path) -> Result<(), FileError> {
        self.sync()?;
        symlink(self.link_target(subvolume), dir).and_then(|()| sync_parent(dir)).map_err(file_error("link", dir))
    }

    /// The path of a subvolume, relative to the claims directory.
    pub(crate) fn link_target(&self, subvolume: &str) -> PathBuf {
        Path::new(DISKS).join(self.id()).join(subvolume)
    }

    /// Flushes all pending writes to the node's storage.
    ///
    /// # Errors
    /// When that fails.
    pub fn sync(&self) -> Result<(), FileError> {
        File::open(&self.top).and_then(|top| Ok(nix::unistd::syncfs(top)?)).map_err(file_error("sync", &self.top))
    }
}

/// Preallocates the image, because a file system in a sparse file would break when the node's disk fills up.
fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    let free = nix::sys::statvfs::fstatvfs(file)?;
    let free_bytes = free.blocks_available().saturating_mul(free.fragment_size());
    let present_bytes = file.metadata()?.len();
    let missing_bytes = bytes.saturating_sub(present_bytes);
    if free_bytes < missing_bytes {
        let text = format!("it needs {} MiB, and the node has {} MiB free", missing_bytes >> 20, free_bytes >> 20);
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }

    let reserved = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes);
    // A failed preallocation keeps the blocks that it has already allocated.
    Ok(reserved.inspect_err(|_| drop(file.set_len(present_bytes)))?)
}

fn format(file: &Path, bytes: u64) -> io::Result<()> {
    std::fs::create_dir_all(file.parent().unwrap_or(file))?;
    reserve(&File::create(file)?, bytes)?;
    run(Command::new("mkfs.btrfs").args(["--quiet", "--nodiscard", "--metadata=single", "--data=single"]).arg(file))?;
    File::open(file)?.sync_all()
}
