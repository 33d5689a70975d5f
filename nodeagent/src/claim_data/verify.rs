//! Detects corruption in a standby copy (a volume's replica on a second node) with a btrfs scrub. Replication sends
//! only changes, so nothing else reads the copy's old blocks.

use std::fs::File;
use std::io;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use tonic::Status;

use super::channel::failed;
use crate::volumes::disk::{self, BtrfsDisk, btrfs};
use crate::volumes::is_mount_point;

/// The exit code of a scrub that has found uncorrectable errors, see btrfs-scrub(8).
const EXIT_DAMAGED: i32 = 3;
/// How often to check whether a scrub has finished or is no longer wanted.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns whether all data and metadata of a disk (a btrfs image) match their checksums. Setting `stop` cancels the
/// check.
pub(super) fn is_intact(disk: &BtrfsDisk, stop: &AtomicBool) -> Result<bool, Status> {
    drop_cached_blocks(disk).map_err(minipod_fs::file_error("read", &disk.file())).map_err(failed)?;

    // In a plain directory, btrfs would scrub the node's own file system.
    let scrubbed = if is_mount_point(&disk.top).map_err(failed)? {
        scrub(disk, stop)
    } else {
        Err(io::Error::other(format!("{} is not mounted", disk.file().display())))
    };

    match scrubbed {
        Ok(is_intact) => Ok(is_intact),
        Err(_) if stop.load(Ordering::Relaxed) => Err(Status::cancelled("the verification was cancelled")),
        Err(_) if has_damaged_metadata(disk) => Ok(false),
        Err(error) => Err(failed(error)),
    }
}

/// A scrub bypasses the btrfs cache, but the loop device reads the image file through the node's page cache.
fn drop_cached_blocks(disk: &BtrfsDisk) -> io::Result<()> {
    let file = File::open(disk.file())?;
    file.sync_data()?;

    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

fn scrub(disk: &BtrfsDisk, stop: &AtomicBool) -> io::Result<bool> {
    // An agent that was killed may have left a scrub running.
    cancel_scrub(disk);

    let mut command = Command::new("btrfs");
    command.args(["scrub", "start", "-B", "-f"]).arg(&disk.top);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| disk::not_started("btrfs", &error))?;

    while child.try_wait()?.is_none() {
        if stop.load(Ordering::Relaxed) {
            cancel_scrub(disk);
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let output = child.wait_with_output()?;
    match output.status.code() {
        Some(0) => Ok(true),
        Some(EXIT_DAMAGED) => Ok(false),
        _ => Err(disk::failure("btrfs", &output.stderr)),
    }
}

fn cancel_scrub(disk: &BtrfsDisk) {
    // This fails if no scrub runs.
    let _ = btrfs("scrub cancel", &[&disk.top]);
}

/// Damaged metadata can prevent a mount or a scrub. So can a problem on the node, which is no reason to replace a copy.
fn has_damaged_metadata(disk: &BtrfsDisk) -> bool {
    let mut command = Command::new("btrfs");
    command.args(["check", "--readonly", "--force"]).arg(disk.file());

    command.output().is_ok_and(|output| output.status.code() == Some(1))
}
