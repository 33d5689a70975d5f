//! Maintains a standby copy, the asynchronous replica of a PVC on a second node. Each
//! replication round snapshots the volume's btrfs image (its *disk*) and sends the incremental difference. Promotion
//! turns a received snapshot into the live volume, with a new *epoch* (generation number).

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use minipod_fs::{FileError, file_error};
use minipod_proto::v1::Time;
use minipod_proto::volume_work::{CopyName, FRAME_BYTES, Report};
use tonic::Status;

use super::channel::{OperationChannel, failed, report};
use super::copies::{ClaimCopies, live_name};
use super::pause::ClaimPause;
use crate::freezer::Freezer;
use crate::volumes::backup_snapshot::BackupSnapshot;
use crate::volumes::disk::{self, BtrfsDisk};
use crate::volumes::quota;

const PREFIX: &str = "snap-";
/// The maximum time that pods stay frozen while several PVCs are snapshotted. It usually takes a fraction of a second.
const MAX_PAUSE: Duration = Duration::from_secs(30);

pub(super) fn name_of(number: u64) -> String {
    format!("{PREFIX}{number}")
}

fn done_marker_path(disk: &BtrfsDisk, number: u64) -> PathBuf {
    disk.top.join(name_of(number) + ".done")
}

/// The numbers of all snapshots in a disk, in ascending order.
pub(super) fn numbers(disk: &BtrfsDisk) -> Vec<u64> {
    let mut all: Vec<u64> = disk.subvolumes(PREFIX).iter().filter_map(|it| it[PREFIX.len()..].parse().ok()).collect();
    all.sort_unstable();
    all
}

pub(super) fn complete(disk: &BtrfsDisk) -> Vec<u64> {
    numbers(disk).into_iter().filter(|number| done_marker_path(disk, *number).exists()).collect()
}

/// The snapshots to keep: the one recorded in the PVC, and the newest, which the API server may be recording right now.
/// `recorded` may be the number of a round that skipped this volume because it was unchanged.
fn retained_snapshots(complete: &[u64], recorded: u64) -> Vec<u64> {
    let own = complete.iter().rfind(|number| **number <= recorded);

    complete.iter().copied().filter(|number| Some(number) == own || Some(number) == complete.last()).collect()
}

/// Snapshot numbers are timestamps that always increase, even if the clock was once ahead. In that case the increment
/// varies, because equal numbers on two volumes mean the same point in time.
fn next_number(highest: u64, now_ms: u64) -> u64 {
    if now_ms > highest { now_ms } else { highest + 1 + now_ms % 1_000 }
}

fn prune(disk: &BtrfsDisk, recorded: u64) -> Result<(), FileError> {
    let retained = retained_snapshots(&complete(disk), recorded);
    for number in numbers(disk).into_iter().filter(|number| !retained.contains(number)) {
        delete(disk, number)?;
    }
    Ok(())
}

pub(super) fn delete(disk: &BtrfsDisk, number: u64) -> Result<(), FileError> {
    let _ = std::fs::remove_file(done_marker_path(disk, number));
    disk.delete_subvolume(&name_of(number))
}

/// The disk that backs a PVC's directory.
pub(super) fn disk_of(dir: &Path) -> Result<BtrfsDisk, Status> {
    let plain = || format!("{} is a plain directory, which has no snapshots", dir.display());
    BtrfsDisk::of_directory(dir).ok_or_else(|| Status::failed_precondition(plain()))
}

/// Snapshots all volumes at one point in time. Returns the snapshot number.
pub(super) fn snapshot(
    claim_copies: &ClaimCopies,
    freezer: &Freezer,
    claims: &[CopyName],
    recorded: u64,
) -> Result<u64, Status> {
    let mut highest = recorded;
    let mut sources = Vec::new();
    for claim in claims {
        let dir = claim_copies.existing(claim)?;
        let disk = disk_of(&dir)?;

        // The other node may also have a snapshot whose completion marker was lost here in a power failure.
        highest = numbers(&disk).into_iter().fold(highest, u64::max);
        prune(&disk, recorded).map_err(failed)?;
        BackupSnapshot::sweep(&disk);

        // This is how an API server from an earlier release expands a PVC.
        let size = claim.disk_bytes.unwrap_or_default();
        disk.provide_or_keep(size).and_then(|()| quota::enforce(&disk, &dir, size)).map_err(failed)?;
        sources.push((dir, disk));
    }

    let number = next_number(highest, u64::try_from(Time::from(minipod_clock::now()).unix_ms()).unwrap_or(0));
    let dirs: Vec<&Path> = sources.iter().map(|(dir, _)| dir.as_path()).collect();
    let make = || sources.iter().try_for_each(|(dir, disk)| disk.snapshot(dir, &name_of(number), true).map(drop));
    if let [_] = sources[..] {
        make().map_err(failed)?;
    } else {
        // After a sync the snapshots have little to write, so the freeze is short.
        sources.iter().try_for_each(|(_, disk)| disk.sync()).map_err(failed)?;
        let advice = "while the snapshots are made: the node's disk is too slow";
        ClaimPause { claim_copies, freezer, host_paths: &[], limit: MAX_PAUSE, advice }
            .run(&dirs, |_| make().map_err(failed))?;
    }

    for (_, disk) in &sources {
        let mark = done_marker_path(disk, number);
        std::fs::write(&mark, "").map_err(file_error("create", &mark)).map_err(failed)?;
    }
    Ok(number)
}

/// Expands a volume's disk, and enforces the new size.
pub(super) fn grow(claim_copies: &ClaimCopies, claim: &CopyName) -> Result<(), Status> {
    let dir = claim_copies.existing(claim)?;
    let disk = disk_of(&dir)?;
    let size = claim.disk_bytes.unwrap_or_default();
    claim_copies.make_room(&disk, claim);
    disk.provide(size).and_then(|()| quota::enforce(&disk, &dir, size)).map_err(failed)
}

pub(super) fn send(
    claim_copies: &ClaimCopies,
    claim: &CopyName,
    number: u64,
    bases: &[u64],
    link: OperationChannel,
) -> Result<(), Status> {
    let OperationChannel { mut output, progress, .. } = link;
    let disk = disk_of(&claim_copies.existing(claim)?)?;
    let mut command = Command::new("btrfs");
    command.args(["--quiet", "send"]);
    if let Some(base) = complete(&disk).into_iter().rfind(|own| *own < number && bases.contains(own)) {
        command.arg("-p").arg(disk.top.join(name_of(base)));
    }

    command.arg(disk.top.join(name_of(number))).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut sent_bytes = 0;
    with_child(&mut command, |child| {
        let mut stream = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut chunk = Vec::with_capacity(FRAME_BYTES);
        while stream.by_ref().take(FRAME_BYTES as u64).read_to_end(&mut chunk)? > 0 {
            io::Write::write_all(&mut output, &chunk)?;
            sent_bytes += chunk.len() as u64;
            progress.store(sent_bytes, Ordering::Relaxed);
            chunk.clear();
        }
        Ok(())
    })?;
    report(&output, &Report::Passed { sent_bytes })
}

pub(super) fn receive(
    claim_copies: &ClaimCopies,
    claim: &CopyName,
    number: u64,
    recorded: u64,
    link: OperationChannel,
) -> Result<(), Status> {
    let OperationChannel { mut input, output, .. } = link;
    claim_copies.check_epoch(claim)?;
    let disk = claim_copies.standby_disk(claim)?;
    let size = claim.disk_bytes.unwrap_or_default();
    if matches!(disk.file().try_exists(), Ok(false)) {
        // A deleted image file stays mounted, but whatever it received would be gone after a reboot.
        disk.unmount().map_err(failed)?;
    }

    claim_copies.make_room(&disk, claim);
    disk.provide_or_keep(size).map_err(failed)?;
    // Check before pruning, while the disk is still as full as the last round left it.
    disk.grow_if_nearly_full(size);
    prune(&disk, recorded).map_err(failed)?;
    report(&output, &Report::Snapshots(complete(&disk)))?;

    let mut command = Command::new("btrfs");
    // With --chroot, no path in another node's stream can escape the disk.
    command.args(["--quiet", "receive", "--chroot"]).arg(&disk.top).stdin(Stdio::piped()).stdout(Stdio::null());
    with_child(&mut command, |child| {
        let mut stream = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        io::copy(&mut io::BufReader::with_capacity(FRAME_BYTES, &mut input), &mut stream).map(drop)
    })?;

    let mark = done_marker_path(&disk, number);
    let received = disk.top.join(name_of(number));
    received.metadata().map_err(file_error("find", &received)).and_then(|_| disk.sync()).map_err(failed)?;
    let marked = std::fs::File::create_new(&mark).and_then(|mark| mark.sync_all());
    marked.map_err(file_error("create", &mark)).map_err(failed)
}

/// Runs btrfs while `transfer` uses its pipe. The command's own error takes precedence, because it explains a broken
/// pipe.
fn with_child(command: &mut Command, transfer: impl FnOnce(&mut Child) -> io::Result<()>) -> Result<(), Status> {
    let started = command.stderr(Stdio::piped()).spawn();
    let mut child = started.map_err(|error| failed(disk::not_started("btrfs", &error)))?;
    let transferred = transfer(&mut child);
    if transferred.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        let _ = child.kill();
    }

    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        return Err(failed(disk::failure("btrfs", &output.stderr)));
    }
    transferred.map_err(failed)
}

/// The newest complete snapshot that is common to the standby disks of all these PVCs.
pub(super) fn newest_common(claim_copies: &ClaimCopies, claims: &[CopyName]) -> Result<Option<u64>, Status> {
    let disks = claims.iter().map(|claim| claim_copies.standby_disk(claim)).collect::<Result<Vec<_>, _>>()?;
    let lists: Vec<Vec<u64>> = disks.iter().map(complete).collect();
    Ok(lists.iter().flatten().copied().filter(|number| lists.iter().all(|list| list.contains(number))).max())
}

/// Promotes a received snapshot to be the PVC's directory for `next_epoch`. Returns that directory.
pub(super) fn promote(
    claim_copies: &ClaimCopies,
    claim: &CopyName,
    number: u64,
    next_epoch: u64,
) -> Result<PathBuf, Status> {
    let disk = claim_copies.standby_disk(claim)?;
    if !complete(&disk).contains(&number) {
        return Err(Status::not_found(format!("the standby copy of PVC {} is not on this node", claim.name)));
    }

    let dir = claim_copies.directory(&claim.at(next_epoch))?;
    let name = live_name(next_epoch);
    let live = disk.snapshot(&disk.top.join(name_of(number)), &name, false).map_err(failed)?;
    quota::enforce(&disk, &live, claim.disk_bytes.unwrap_or_default())
        .and_then(|()| disk.link(&name, &dir))
        .map_err(failed)?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorded_and_the_newest_snapshot_stay() {
        assert_eq!(retained_snapshots(&[3, 5, 7, 9], 5), [5, 9]);
        assert_eq!(retained_snapshots(&[3, 5], 5), [5]);
        assert_eq!(retained_snapshots(&[3, 5, 9], 7), [5, 9], "round 7 has skipped the PVC");
        assert_eq!(retained_snapshots(&[3], 0), [3], "a copy that is not recorded yet");
    }

    #[test]
    fn snapshot_numbers_increase_even_if_the_clock_was_ahead() {
        assert_eq!(next_number(5_000, 7_000), 7_000);
        let [one, other] = [7_000, 7_020].map(|now_ms| next_number(90_000, now_ms));
        assert!(one > 90_000 && other > 90_000 && one != other);
    }
}
