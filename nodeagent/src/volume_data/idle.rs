//! Checks that a standby copy (a volume's asynchronous replica on a second node) is still up to date. While the volume
//! is idle, these checks write nothing. Both the volume and its replica are stored in btrfs images, called *disks*.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_proto::volume_work::{CopyName, StandbyState};
use tonic::Status;

use super::channel::failed;
use super::copies::ClaimCopies;
use super::standby;
use crate::volumes::backup_snapshot::BackupSnapshot;
use crate::volumes::disk::{BtrfsDisk, btrfs};

/// Returns whether the volume in `dir` is unchanged since its recorded snapshot.
pub(super) fn compare(dir: &Path, snapshot: u64) -> Result<bool, Status> {
    let disk = standby::disk_of(dir)?;
    if !standby::complete(&disk).contains(&snapshot) {
        return Ok(false);
    }

    // A change increments the btrfs generation only when it is committed. The sync also write-protects mapped pages, so
    // the kernel notices the next write to them. A read-only file system ignores the sync.
    disk.sync().map_err(failed)?;
    if disk.is_read_only() {
        return Ok(false);
    }

    let listing = btrfs("subvolume list -c", &[&disk.top]).map_err(failed)?;
    let subvolume = dir.read_link().map_err(failed)?;
    let live_name = subvolume.file_name().unwrap_or_default().to_string_lossy();

    let is_unchanged = is_unchanged_since(&listing, &live_name, &standby::name_of(snapshot));
    if is_unchanged {
        BackupSnapshot::sweep(&disk);
        delete_older(&disk, snapshot)?;
    }

    Ok(is_unchanged)
}

/// Depending on the kernel, taking a snapshot may count as a change of its source, in the same transaction.
fn is_unchanged_since(listing: &str, live_name: &str, snapshot_name: &str) -> bool {
    let live = Generations::find(listing, live_name);
    let saved = Generations::find(listing, snapshot_name);

    live.zip(saved).is_some_and(|(live, saved)| live.changed <= saved.created)
}

/// The numbers of the btrfs transactions that created a subvolume and last changed it.
struct Generations {
    created: u64,
    changed: u64,
}

impl Generations {
    /// `listing` has lines such as `ID 256 gen 12 cgen 7 top level 5 path live`.
    fn find(listing: &str, name: &str) -> Option<Generations> {
        for line in listing.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            if let ["ID", _, "gen", changed, "cgen", created, "top", "level", "5", "path", path] = words[..]
                && path == name
            {
                return Some(Generations { created: created.parse().ok()?, changed: changed.parse().ok()? });
            }
        }

        None
    }
}

/// Frees the space of the snapshots before the one that the PVC records. An idle volume has no next replication round
/// that would do so.
fn delete_older(disk: &BtrfsDisk, recorded: u64) -> Result<(), Status> {
    for number in standby::numbers(disk).into_iter().filter(|number| *number < recorded) {
        standby::delete(disk, number).map_err(failed)?;

        // Unlike syncfs, this wakes the kernel thread that frees the blocks.
        btrfs("filesystem sync", &[&disk.top]).map_err(failed)?;
    }

    Ok(())
}

/// When each standby copy on this node was last confirmed up to date, keyed by its disk's image file. An API server
/// that has restarted or taken over gets the copy's age from here.
#[derive(Debug, Default)]
pub(super) struct Confirmations(Mutex<HashMap<PathBuf, Confirmation>>);

#[derive(Debug)]
struct Confirmation {
    snapshot: u64,
    time_ms: i64,
}

impl Confirmations {
    /// Records that the volume was equal to `snapshot` at `time_ms`, if this node has that snapshot.
    pub fn confirm(
        &self,
        claim_copies: &ClaimCopies,
        claim: &CopyName,
        snapshot: u64,
        time_ms: i64,
    ) -> Result<(), Status> {
        claim_copies.check_epoch(claim)?;
        let disk = claim_copies.standby_disk(claim)?;
        if !usable_snapshots(&disk).contains(&snapshot) {
            return Ok(());
        }

        // The PVC may have been expanded without any change to its data.
        disk.provide_or_keep(claim.disk_bytes.unwrap_or_default()).map_err(failed)?;
        delete_older(&disk, snapshot)?;
        disk.sync().map_err(failed)?;

        let mut all = lock(&self.0);
        if all.insert(disk.file(), Confirmation { snapshot, time_ms }).is_none() {
            all.retain(|file, _| file.exists());
        }

        Ok(())
    }

    pub fn state(&self, disk: &BtrfsDisk, snapshot: u64) -> StandbyState {
        let snapshots = usable_snapshots(disk);

        let all = lock(&self.0);
        let last = all.get(&disk.file()).filter(|last| last.snapshot == snapshot);

        StandbyState { snapshots, current_at_ms: last.map(|last| last.time_ms) }
    }
}

/// A deleted image file stays mounted only until the next reboot, and a read-only disk cannot be promoted to primary.
fn usable_snapshots(disk: &BtrfsDisk) -> Vec<u64> {
    if disk.file().exists() && !disk.is_read_only() { standby::complete(disk) } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_generation_after_the_snapshot_is_a_change() {
        for (generation, is_unchanged) in [(9, true), (12, true), (13, false)] {
            let listing = format!(
                "ID 256 gen {generation} cgen 7 top level 5 path live\nID 257 gen 14 cgen 12 top level 5 path snap-1"
            );

            assert_eq!(is_unchanged_since(&listing, "live", "snap-1"), is_unchanged, "{generation}");
            assert!(!is_unchanged_since(&listing, "live", "snap-2"));
        }
    }
}
