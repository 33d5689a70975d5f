//! Enforces the size of a PersistentVolumeClaim in a [`BtrfsDisk`], a loop-mounted btrfs image. The size limits the
//! blocks of the claim's files.
//!
//! A btrfs quota group counts more than that: an extent counts in full as long as one of its pages is in use. For a
//! database this *waste* reaches the size of its files. So a thread for each disk measures the waste, and adds it to
//! the group's limit. While the agent is down, the last limit remains in force.
//!
//! ```text
//! ID/limit    the name of the claim's subvolume, and its size in bytes
//! ID/used     the bytes that count against the size, as of the last measurement
//! ```

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minipod_fs::replace::{Fsync, ReadableBy, replace_and_keep_open};
use minipod_fs::{FileError, file_error};
use minipod_proto::volume_data::ceiling;

use super::disk::{BtrfsDisk, btrfs};
use crate::node::pressure::disk_usage::{Usage, measure};

const LIMIT: &str = "limit";
const USED: &str = "used";
/// How often to poll the kernel's counters. A volume's free space must absorb the overwrites of one interval.
const TICK: Duration = Duration::from_millis(200);
/// The minimum delay before a small change is measured.
const MIN_SCAN_DELAY: Duration = Duration::from_secs(2);
/// A measurement walks all files. The delay before the next one is about ten times as long as the walk, or a hundred
/// times if the change is small.
const SCAN_DELAY_PER_FILE: Duration = Duration::from_micros(20);
/// The back-off after an error.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The enforced size of a claim, and its usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// Writes fail when this reaches `limit_bytes`.
    pub used_bytes: u64,
    /// The claim's size.
    pub limit_bytes: u64,
}

impl Quota {
    /// The quota of a claim's directory; `None` for a plain or missing one.
    ///
    /// # Errors
    /// When the disk does not respond.
    pub fn of_directory(dir: &Path) -> Result<Option<Quota>, FileError> {
        Quota::read(dir, false)
    }

    /// Like `of_directory`, but walks all files, because the last measurement may predate a burst of writes.
    ///
    /// # Errors
    /// When the disk does not respond.
    pub fn measure(dir: &Path) -> Result<Option<Quota>, FileError> {
        Quota::read(dir, true)
    }

    fn read(dir: &Path, is_fresh: bool) -> Result<Option<Quota>, FileError> {
        let Some(disk) = BtrfsDisk::of_directory(dir) else { return Ok(None) };
        let Some((subvolume, limit_bytes)) = saved_size(&disk) else { return Ok(None) };
        let recorded = std::fs::read_to_string(disk.top.join(USED)).ok().and_then(|text| text.parse().ok());
        let charged = is_fresh.then(|| QuotaGroup::of(&disk, &subvolume).and_then(|group| group.charged_bytes()));

        // Without a saved measurement, btrfs may still be counting.
        let charged = charged.and_then(Result::ok).filter(|_| recorded.is_some());
        let fresh = charged.map(|bytes| balance(limit_bytes, bytes, measure(&subvolume).bytes).used_bytes);
        let used_bytes = fresh.or(recorded).unwrap_or_else(|| measure(&subvolume).bytes);

        // An old snapshot can leave less free space in the disk than in the quota.
        let free_bytes = disk.free_bytes().map_err(file_error("measure", dir))?;
        Ok(Some(Quota { used_bytes: used_bytes.max(limit_bytes.saturating_sub(free_bytes)), limit_bytes }))
    }
}

/// The result of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Balance {
    /// The bytes that count against the claim's size.
    used_bytes: u64,
    /// The limit for the quota group.
    group_bytes: u64,
}

/// `charged_bytes` is the usage that the quota group reports, and `file_bytes` the sum of the files' blocks.
fn balance(size_bytes: u64, charged_bytes: u64, file_bytes: u64) -> Balance {
    let exempt_bytes = charged_bytes.saturating_sub(file_bytes).min(ceiling(size_bytes) - size_bytes);
    let used_bytes = charged_bytes - exempt_bytes;
    // The kernel cannot tell an overwrite from new data. A burst of overwrites must not crash a database, and a burst
    // of new data only takes space that is reserved anyway.
    let margin_bytes = size_bytes.saturating_sub(used_bytes).min(size_bytes / 4);
    Balance { used_bytes, group_bytes: (size_bytes + exempt_bytes + margin_bytes).min(ceiling(size_bytes)) }
}

/// The claim's subvolume and its size. When promoting a replica to primary, an earlier release may have saved a larger
/// size than the disk holds.
fn saved_size(disk: &BtrfsDisk) -> Option<(PathBuf, u64)> {
    let note = std::fs::read_to_string(disk.top.join(LIMIT)).ok()?;
    let (name, bytes) = note.split_once(' ')?;
    let size_bytes = bytes.parse::<u64>().ok()?.min(disk.claim_bytes());
    Some((disk.top.join(name), size_bytes)).filter(|(subvolume, _)| subvolume.exists())
}

fn write_state_file(disk: &BtrfsDisk, name: &str, text: &str) -> io::Result<File> {
    let temp_path = disk.top.join(format!("{name}.new"));
    replace_and_keep_open(&disk.top.join(name), &temp_path, text.as_bytes(), ReadableBy::Umask, Fsync::Nothing)
}

fn limit_group(subvolume: &Path, bytes: u64) -> io::Result<()> {
    let id = btrfs("inspect-internal rootid", &[subvolume])?;

    // The request goes through the disk's root directory: a subvolume that is over its quota can refuse even a higher
    // limit.
    btrfs(&format!("qgroup limit {bytes} 0/{}", id.trim()), &[&subvolume.join("..")]).map(drop)
}

/// Limits a subvolume to this size, or the largest one that the disk holds. A size is never lowered.
///
/// # Errors
/// When btrfs fails.
pub fn enforce(disk: &BtrfsDisk, subvolume: &Path, size_bytes: u64) -> Result<(), FileError> {
    let size_bytes = size_bytes.min(disk.claim_bytes());
    let set = || {
        let name = subvolume.canonicalize()?.file_name().unwrap_or_default().to_owned();
        let present = saved_size(disk).filter(|(recorded, _)| recorded.ends_with(&name));
        if present.as_ref().is_some_and(|(_, bytes)| *bytes >= size_bytes) {
            return Ok(());
        }

        btrfs("quota enable", &[&disk.top])?;
        // The waste of existing files is unknown until the next measurement.
        let is_empty = std::fs::read_dir(subvolume)?.next().is_none();
        limit_group(subvolume, if is_empty { balance(size_bytes, 0, 0).group_bytes } else { ceiling(size_bytes) })?;
        write_state_file(disk, LIMIT, &format!("{} {size_bytes}", name.display()))?.sync_all()?;
        if present.is_none() { watch(disk) } else { Ok(()) }
    };
    set().map_err(file_error("limit the size of", subvolume))
}

/// Starts a quota thread for each disk below `claims`. Called at agent startup.
pub fn watch_all(claims: &Path) {
    if let Err(error) = BtrfsDisk::all(claims).iter().try_for_each(watch) {
        tracing::error!(%error, "the quotas of PVCs are not adjusted");
    }
}

/// Starts the quota thread for a disk that has a claim's subvolume. The thread exits when that subvolume is deleted.
fn watch(disk: &BtrfsDisk) -> io::Result<()> {
    let Some((subvolume, _)) = saved_size(disk) else { return Ok(()) };
    let watcher = QuotaWatcher { disk: disk.clone(), subvolume };
    std::thread::Builder::new().name("quota".to_owned()).spawn(move || watcher.run()).map(drop)
}

struct QuotaWatcher {
    disk: BtrfsDisk,
    subvolume: PathBuf,
}

impl QuotaWatcher {
    fn run(&self) {
        while self.subvolume.exists() || self.disk.awaits_remount() {
            if !self.disk.awaits_remount()
                && let Err(error) = self.track_usage()
                && self.subvolume.exists()
            {
                tracing::warn!(path = %self.subvolume.display(), %error, "the quota of a PVC is not adjusted");
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    fn track_usage(&self) -> io::Result<()> {
        let group = QuotaGroup::of(&self.disk, &self.subvolume)?;
        // After a replica is promoted, btrfs counts the existing extents in the background.
        while btrfs("quota rescan -s", &[&self.disk.top])?.contains("running") {
            std::thread::sleep(MIN_SCAN_DELAY);
        }

        let mut files = Usage::default();
        let mut used_bytes = 0;
        let mut last_charged_bytes = 0;
        let mut last_size_bytes = 0;
        let mut walked_at = Instant::now();

        while let Some((_, size_bytes)) = saved_size(&self.disk).filter(|(recorded, _)| *recorded == self.subvolume) {
            self.disk.grow_if_nearly_full(size_bytes);
            let charged_bytes = group.charged_bytes()?;
            let change_bytes = charged_bytes.abs_diff(last_charged_bytes);
            let step_bytes = (size_bytes.saturating_sub(used_bytes) / 8).max(size_bytes / 200);
            let is_urgent = size_bytes != last_size_bytes || change_bytes > step_bytes;
            let rest = SCAN_DELAY_PER_FILE * u32::try_from(files.inodes).unwrap_or(u32::MAX);
            if is_urgent && rest > TICK {
                // Walking this many files takes a while. Until the next walk finishes, count the change as waste.
                self.adjust(&group, balance(size_bytes, charged_bytes, files.bytes))?;
            }

            let since_scan = walked_at.elapsed();
            if (is_urgent && since_scan >= rest) || (change_bytes > 0 && since_scan >= MIN_SCAN_DELAY.max(rest * 10)) {
                files = measure(&self.subvolume);
                let next = balance(size_bytes, charged_bytes, files.bytes);
                self.adjust(&group, next)?;
                if std::mem::replace(&mut used_bytes, next.used_bytes) != next.used_bytes {
                    write_state_file(&self.disk, USED, &used_bytes.to_string())?;
                }
                last_charged_bytes = charged_bytes;
                last_size_bytes = size_bytes;
                walked_at = Instant::now();
            }
            std::thread::sleep(TICK);
        }

        Ok(())
    }

    fn adjust(&self, group: &QuotaGroup, Balance { group_bytes, .. }: Balance) -> io::Result<()> {
        let is_close = group.read("max_referenced")?.abs_diff(group_bytes) < group_bytes / 400;
        if is_close { Ok(()) } else { limit_group(&self.subvolume, group_bytes) }
    }
}

/// The directory of a subvolume's quota group in sysfs, see btrfs(5).
struct QuotaGroup(PathBuf);

impl QuotaGroup {
    fn of(disk: &BtrfsDisk, subvolume: &Path) -> io::Result<QuotaGroup> {
        let id = btrfs("inspect-internal rootid", &[subvolume])?;
        Ok(QuotaGroup(disk.sysfs_dir()?.join(format!("qgroups/0_{}", id.trim()))))
    }

    fn read(&self, counter: &str) -> io::Result<u64> {
        std::fs::read_to_string(self.0.join(counter))?.trim().parse().map_err(io::Error::other)
    }

    /// New data stays in `rsv_data` until the next commit.
    fn charged_bytes(&self) -> io::Result<u64> {
        Ok(self.read("rsv_data")?.saturating_add(self.read("referenced")?))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::FileExt;

    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn overwrite_overhead_counts_as_usage_only_beyond_the_disk_headroom() {
        for (case, charged, files, used_bytes, group_bytes) in [
            ("empty", 0, 0, 0, 125),
            ("overwritten", 80, 50, 50, 155),
            ("nearly full", 100, 90, 90, 120),
            ("full", 130, 100, 100, 130),
            ("beyond its size", 120, 120, 120, 100),
            ("too much waste", 195, 40, 95, 200),
            ("files that share blocks", 30, 300, 30, 125),
        ] {
            assert_eq!(balance(100, charged, files), Balance { used_bytes, group_bytes }, "{case}");
        }
    }

    /// Unmounts the disk even if the test fails.
    struct Mounted(BtrfsDisk);

    impl Drop for Mounted {
        fn drop(&mut self) {
            self.0.delete().expect("deleted");
        }
    }

    fn until(what: &str, is_reached: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is_reached() {
            assert!(begun.elapsed() < Duration::from_secs(120), "waited in vain for {what}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    #[test]
    fn a_database_overwrites_ten_times_its_size_on_a_claim_of_twice_its_size() {
        const DATA: u64 = 8 * MIB;
        static PAGE: [u8; 32 << 10] = [7; 32 << 10];
        let claims = tempfile::tempdir().expect("a directory");
        let dir = claims.path().join("claim");
        let Mounted(disk) = &Mounted(BtrfsDisk::at(claims.path(), "id"));
        // This is how earlier releases created their disks.
        let live = disk.provide(2 * DATA).and_then(|()| disk.create_subvolume("live")).expect("a disk (needs root)");
        btrfs("quota enable", &[&disk.top]).and_then(|_| limit_group(&live, 2 * DATA)).expect("limited");
        std::fs::write(disk.top.join(LIMIT), format!("live {}", 2 * DATA)).expect("noted");
        disk.link("live", &dir).expect("linked");
        watch_all(claims.path());
        let group = QuotaGroup::of(disk, &live).expect("a quota group");
        let headroom =
            || group.read("max_referenced").expect("read").saturating_sub(group.charged_bytes().expect("read"));
        let quota = || Quota::of_directory(&dir).expect("read").expect("a quota");

        // The first page is never written, and so keeps the whole preallocated extent.
        let table = File::create(dir.join("table")).expect("created");
        fallocate(&table, FallocateFlags::empty(), 0, DATA).expect("allocated");
        let mut offsets: Vec<u64> = (0..DATA).step_by(PAGE.len()).skip(1).collect();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..14 {
            disk.delete_subvolume("snapshot").and_then(|()| disk.snapshot(&live, "snapshot", true)).expect("made");
            until("room for a checkpoint", || headroom() > DATA / 8 * 7);
            random.shuffle(&mut offsets);
            for offset in &offsets[..offsets.len() / 4 * 3] {
                table.write_all_at(&PAGE, *offset).expect("overwritten");
            }
        }
        disk.sync().expect("synced");
        assert!(group.charged_bytes().expect("read") > 2 * DATA, "the test has made too little waste");
        until("the use of the files", || quota() == Quota { used_bytes: DATA, limit_bytes: 2 * DATA });

        let mut log = File::create(dir.join("log")).expect("created");
        let refusal = (0..2 * DATA).step_by(PAGE.len()).find_map(|_| log.write_all(&PAGE).err());
        assert_eq!(refusal.map(|error| error.kind()), Some(io::ErrorKind::QuotaExceeded));
        until("a full PVC", || quota().used_bytes > 2 * DATA / 10 * 9 && headroom() < 2 * MIB);

        assert!(disk.provide(1 << 50).is_err());
        for size_bytes in [1 << 50, MIB] {
            enforce(disk, &dir, size_bytes).expect("enforced");
            assert_eq!(quota().limit_bytes, 2 * DATA);
        }

        // This file simulates an old snapshot. It consumes all available space.
        let ballast = File::create(disk.top.join("ballast")).expect("created");
        let _ = (0..260).try_for_each(|step| fallocate(&ballast, FallocateFlags::empty(), step * MIB, MIB));
        disk.sync().expect("synced");
        until("a larger disk", || disk.claim_bytes() > 2 * DATA && disk.free_bytes().expect("read") >= DATA / 2);
        assert_eq!(quota().limit_bytes, 2 * DATA);
    }
}
