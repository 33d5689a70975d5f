//! Reads the signs of damage that a *disk* (the btrfs image of a replicated volume) shows without being scrubbed.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::volumes::disk::BtrfsDisk;

/// The counters in sysfs that reads increase, see btrfs-device(8).
const READ_ERRORS: [&str; 3] = ["read_errs", "corruption_errs", "generation_errs"];

/// The default value describes a healthy disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Symptoms {
    pub file: ImageFile,
    pub is_unmounted: bool,
    /// btrfs does this after an error.
    pub is_read_only: bool,
    /// The reads that btrfs has seen fail, including those of pods.
    pub read_errors: u64,
}

/// The state of a disk's image file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ImageFile {
    #[default]
    Whole,
    /// It is shorter than the mounted file system.
    Truncated,
    /// A deleted or replaced file stays mounted, but only until the next reboot.
    Deleted,
}

impl Symptoms {
    pub fn of(disk: &BtrfsDisk) -> io::Result<Symptoms> {
        if !disk.is_mounted() {
            let file = if disk.file().try_exists()? { ImageFile::Whole } else { ImageFile::Deleted };
            return Ok(Symptoms { file, is_unmounted: true, ..Symptoms::default() });
        }

        let sysfs = disk.sysfs_dir()?;
        let file = if has_lost_its_file(&sysfs)? {
            ImageFile::Deleted
        } else if disk.file_bytes() < disk.file_system_bytes()? {
            ImageFile::Truncated
        } else {
            ImageFile::Whole
        };

        // Kernels before 5.14 lack this file.
        let counters = fs::read_to_string(sysfs.join("devinfo/1/error_stats")).unwrap_or_default();
        let read_errors = sum_of_counters(&counters, &READ_ERRORS);

        Ok(Symptoms { file, is_unmounted: false, is_read_only: disk.is_read_only(), read_errors })
    }
}

/// Whether the node's own file system is read-only. That stops a disk too, but is no damage of it.
pub(super) fn is_on_read_only_storage(disk: &BtrfsDisk) -> bool {
    let opened = File::options().write(true).open(disk.file());

    opened.is_err_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

fn has_lost_its_file(sysfs: &Path) -> io::Result<bool> {
    let device = fs::read_dir(sysfs.join("devices"))?.next().ok_or(io::ErrorKind::NotFound)??;
    let backing_file = fs::read(device.path().join("loop/backing_file"))?;

    Ok(backing_file.ends_with(b" (deleted)\n"))
}

/// Adds up some of the counters in a text with lines such as `read_errs 3` or `super_errors: 1`.
pub(super) fn sum_of_counters(text: &str, names: &[&str]) -> u64 {
    let counters = text.lines().filter_map(|line| line.trim().split_once(' '));

    counters
        .filter(|(name, _)| names.contains(&name.trim_end_matches(':')))
        .filter_map(|(_, value)| value.parse().ok())
        .fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_found_among_any_other_lines() {
        let noise = ["", "Status:   finished", "read_errs", "read_errs x", "no_read_errs 9", "write_errs 4", "é :"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let first = random.u64(..1 << 40);
            let second = random.u64(..1 << 40);
            let mut lines = noise.map(str::to_owned).to_vec();
            lines.extend([format!("read_errs {first}"), format!("\tcorruption_errs: {second}")]);
            random.shuffle(&mut lines);

            assert_eq!(sum_of_counters(&lines.join("\n"), &READ_ERRORS), first + second, "{lines:?}");
        }
    }
}
