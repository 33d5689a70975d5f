//! Detects corruption in a *disk*, the btrfs image of a replicated volume or of its standby copy, with a btrfs scrub.
//! Replication sends only changes, so nothing else reads the old blocks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};
use rustix::process::{Pid, Signal, kill_process};

use super::symptoms::{ImageFile, Symptoms, is_on_read_only_storage, sum_of_counters};
use crate::volumes::disk::{self, BtrfsDisk, btrfs};

/// The exit code of a scrub that has found uncorrectable errors, see btrfs-scrub(8).
const EXIT_DAMAGED: i32 = 3;
/// How often to check whether a scrub has finished, or needs another speed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often to free the memory that a scrub has filled.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);
/// btrfs-progs leaves a file here for each file system that it has ever scrubbed.
const STATUS_DIR: &str = "/var/lib/btrfs";

/// Damage that a disk's own contents cannot repair. Each message follows the name of the image file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Damage {
    #[error("has been deleted")]
    Deleted,
    #[error("has blocks that are unreadable or do not match their checksums")]
    Blocks,
    #[error("has no valid btrfs file system")]
    Metadata,
    #[error("has turned read-only after an error")]
    ReadOnly,
}

/// Damage that is gone after the verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Repair {
    #[error("had lost an unused part at its end")]
    Length,
    #[error("had a damaged superblock")]
    Superblock,
}

/// The result of reading a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Verification {
    pub damage: Option<Damage>,
    pub repair: Option<Repair>,
    pub read_bytes: u64,
}

impl From<Damage> for Verification {
    fn from(damage: Damage) -> Verification {
        Verification { damage: Some(damage), ..Verification::default() }
    }
}

/// Checks all data and metadata of a disk against their checksums. `rate_limit` returns the present limit in bytes per
/// second. Returns `None` if the disk is being created or deleted.
pub(super) fn verify(disk: &BtrfsDisk, rate_limit: &dyn Fn() -> Option<u64>) -> io::Result<Option<Verification>> {
    let symptoms = Symptoms::of(disk)?;
    if symptoms.file == ImageFile::Deleted {
        return Ok(Some(Damage::Deleted.into()));
    }
    if symptoms.is_read_only && is_on_read_only_storage(disk) {
        // The blocks of the last transaction may never have been written.
        let reason =
            "volumes cannot be checked on a read-only disk; a move or a backup checks each block that it reads";
        return Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, reason));
    }

    let file = File::open(disk.file())?;
    let outcome =
        if symptoms.is_unmounted { check_unmounted(disk, &file) } else { scrub(disk, &file, symptoms, rate_limit) };

    let has_changed = is_deleted(&file) || disk.is_mounted() == symptoms.is_unmounted;
    if has_changed { Ok(None) } else { outcome.map(Some) }
}

fn check_unmounted(disk: &BtrfsDisk, file: &File) -> io::Result<Verification> {
    drop_cached_blocks(file)?;

    if has_damaged_metadata(disk) { Ok(Damage::Metadata.into()) } else { Err(io::Error::other("it is not mounted")) }
}

fn scrub(
    disk: &BtrfsDisk,
    file: &File,
    symptoms: Symptoms,
    rate_limit: &dyn Fn() -> Option<u64>,
) -> io::Result<Verification> {
    file.sync_data()?;
    drop_cached_blocks(file)?;

    let mut output = run_scrub(disk, file, rate_limit)?;
    if !matches!(output.status.code(), Some(0 | EXIT_DAMAGED)) && !is_deleted(file) {
        // It may have been cancelled. The check of the metadata can mistake concurrent writes for damage.
        output = run_scrub(disk, file, rate_limit)?;
    }

    let counters = String::from_utf8_lossy(&output.stdout);
    let read_bytes = sum_of_counters(&counters, &["data_bytes_scrubbed", "tree_bytes_scrubbed"]);

    let damage = match output.status.code() {
        Some(0) => None,
        Some(EXIT_DAMAGED) => Some(Damage::Blocks),
        _ if !is_deleted(file) && has_damaged_metadata(disk) => Some(Damage::Metadata),
        _ => return Err(disk::failure("btrfs", &output.stderr)),
    };
    if damage.is_some() || symptoms.is_read_only {
        return Ok(Verification { damage, repair: None, read_bytes });
    }

    let has_damaged_superblock = sum_of_counters(&counters, &["super_errors"]) > 0;
    let repair = repair_intact_disk(disk, symptoms, has_damaged_superblock)?;
    Ok(Verification { damage, repair, read_bytes })
}

/// Both kinds of damage leave all data readable, but would prevent the next mount.
fn repair_intact_disk(
    disk: &BtrfsDisk,
    symptoms: Symptoms,
    has_damaged_superblock: bool,
) -> io::Result<Option<Repair>> {
    if symptoms.read_errors > 0 {
        // The counters survive a reboot.
        btrfs("device stats --reset", &[&disk.top])?;
    }

    let repair = if symptoms.file == ImageFile::Truncated {
        disk.restore_length()?;
        Repair::Length
    } else if has_damaged_superblock {
        Repair::Superblock
    } else {
        return Ok(None);
    };

    // Each commit writes all superblocks.
    let top = File::open(&disk.top)?;
    top.set_permissions(top.metadata()?.permissions())?;
    nix::unistd::syncfs(top)?;

    Ok(Some(repair))
}

fn run_scrub(disk: &BtrfsDisk, file: &File, rate_limit: &dyn Fn() -> Option<u64>) -> io::Result<Output> {
    // An agent that was killed may have left a scrub running. This fails if it has not.
    let _ = btrfs("scrub cancel", &[&disk.top]);

    let sysfs = disk.sysfs_dir()?;
    set_speed(&sysfs, rate_limit());

    // A disk has one copy of each block, so a scrub that may write could repair nothing.
    let mut command = Command::new("btrfs");
    command.args(["scrub", "start", "-B", "-f", "-r", "-R"]).arg(&disk.top);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| disk::not_started("btrfs", &error))?;

    let mut evicted_at = Instant::now();
    while child.try_wait()?.is_none() {
        if is_deleted(file) {
            // The disk is unmounted, so `scrub cancel` cannot reach it.
            let _ = kill_process(Pid::from_child(&child), Signal::INT);
        }
        if evicted_at.elapsed() >= EVICTION_INTERVAL {
            let _ = drop_cached_blocks(file);
            evicted_at = Instant::now();
        }

        set_speed(&sysfs, rate_limit());
        std::thread::sleep(POLL_INTERVAL);
    }

    let _ = drop_cached_blocks(file);
    let file_system_id = sysfs.file_name().unwrap_or_default();
    let _ = fs::remove_file(Path::new(STATUS_DIR).join("scrub.status").with_added_extension(file_system_id));

    child.wait_with_output()
}

/// Kernels before 5.14 have no limit. There the scrub only has its idle I/O priority.
fn set_speed(sysfs: &Path, bytes_per_second: Option<u64>) {
    let _ = fs::write(sysfs.join("devinfo/1/scrub_speed_max"), bytes_per_second.unwrap_or(0).to_string());
}

/// A scrub bypasses the btrfs cache, but the loop device reads the image file through the node's page cache.
fn drop_cached_blocks(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

fn is_deleted(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}

/// Damaged metadata can prevent a mount or a scrub. So can a problem on the node, which is no reason to replace a copy.
fn has_damaged_metadata(disk: &BtrfsDisk) -> bool {
    let mut command = Command::new("btrfs");
    command.args(["check", "--readonly", "--force"]).arg(disk.file());

    command.output().is_ok_and(|output| output.status.code() == Some(1))
}
