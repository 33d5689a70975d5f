//! Reads how much memory, CPU and how many processes a cgroup allows, and how much of its memory is taken. The node
//! agent derives its capacity from these values when it runs in a container.

use minipod_fs::{FileError, file_error};

use super::CgroupHandle;
use super::dirs::write_value;

/// Cgroup v1 shows a number above this one if there is no memory limit.
pub(super) const UNLIMITED_BYTES: u64 = 1 << 62;

impl CgroupHandle {
    /// The memory that the cgroup can use without being killed or throttled. With cgroup v1 this considers all of its
    /// ancestors, even those outside of this process's cgroup namespace. Cgroup v2 does not reveal their limits.
    #[must_use]
    pub fn effective_memory_limit_bytes(&self) -> Option<u64> {
        if self.v2 {
            let limits = ["memory.max", "memory.high"].map(|file| self.number("memory", file));
            return limits.into_iter().flatten().min();
        }

        let stat = self.read("memory", "memory.stat")?;
        counter(&stat, "hierarchical_memory_limit").filter(|limit| *limit < UNLIMITED_BYTES)
    }

    /// The memory that the kernel cannot free without swapping or killing. Like `MemAvailable` in /proc/meminfo, and
    /// unlike the working set, this treats the whole page cache as free.
    #[must_use]
    pub fn unreclaimable_bytes(&self) -> u64 {
        let stat = self.read("memory", "memory.stat").unwrap_or_default();
        let sum = |names: [&str; 3]| names.into_iter().filter_map(|name| counter(&stat, name)).sum::<u64>();

        if self.v2 {
            let used = self.number("memory", "memory.current").unwrap_or(0);
            used.saturating_sub(sum(["active_file", "inactive_file", "slab_reclaimable"]))
        } else {
            // Kernel memory is left out, because cgroup v1 does not say how much of it is only a cache.
            sum(["total_active_anon", "total_inactive_anon", "total_unevictable"])
        }
    }

    /// The CPU quota in millicores, if there is one.
    #[must_use]
    pub fn cpu_limit_milli(&self) -> Option<u64> {
        let period_us = if self.v2 {
            self.read("cpu", "cpu.max")?.split_ascii_whitespace().nth(1)?.parse().ok()?
        } else {
            self.number("cpu", "cpu.cfs_period_us")?
        };

        self.cpu_quota_us()?.saturating_mul(1000).checked_div(period_us)
    }

    /// The number of processors that the cgroup and all of its ancestors allow. `None` without the cpuset controller.
    #[must_use]
    pub fn processors(&self) -> Option<u64> {
        let file = if self.v2 { "cpuset.cpus.effective" } else { "cpuset.effective_cpus" };
        count_processors(&self.read("cpuset", file)?)
    }

    /// The maximum number of processes and threads, if there is one.
    #[must_use]
    pub fn pids_limit(&self) -> Option<u64> {
        self.number("pids", "pids.max")
    }

    /// Removes the limit of processes and threads, if there is one.
    ///
    /// # Errors
    /// If the limit cannot be written.
    pub fn remove_pids_limit(&self) -> Result<(), FileError> {
        match self.dir_of("pids") {
            Some(dir) if self.pids_limit().is_some() => {
                let path = dir.join("pids.max");
                write_value(&path, "max").map_err(file_error("set", &path))
            }
            _ => Ok(()),
        }
    }

    /// The content of a file with one number. `None` for `max`.
    fn number(&self, controller: &str, file: &str) -> Option<u64> {
        self.read(controller, file)?.trim().parse().ok()
    }
}

/// A value from a file with a name and a number on each line.
fn counter(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Counts the processors in a list such as `0-3,6` (cpuset(7)). `None` if it is empty or invalid.
fn count_processors(list: &str) -> Option<u64> {
    let mut count = 0;
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u32 = first.parse().ok()?;
        let last: u32 = last.parse().ok()?;

        count += u64::from(last.checked_sub(first)?) + 1;
    }

    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::Cgroups;
    use crate::cgroup::hierarchies::V1_CONTROLLERS;

    /// The memory limit, unreclaimable memory, CPU limit, processors and PID limit of a cgroup with these files.
    fn read_fake_cgroup(is_v2: bool, files: &[(&str, &str)]) -> [Option<u64>; 5] {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, content) in files {
            std::fs::write(dir.path().join(name), format!("{content}\n")).expect("a file");
        }

        let point = dir.path().to_owned();
        let v1 = Cgroups::V1(V1_CONTROLLERS.map(|name| (name, point.clone())).into());
        let top = if is_v2 { Cgroups::V2(point).root("") } else { v1.root("") };
        [
            top.effective_memory_limit_bytes(),
            Some(top.unreclaimable_bytes()),
            top.cpu_limit_milli(),
            top.processors(),
            top.pids_limit(),
        ]
    }

    #[test]
    fn a_container_has_the_same_limits_in_both_versions() {
        let v1_stat = "hierarchical_memory_limit 900\nactive_anon 1\ntotal_active_anon 200\ntotal_inactive_anon 90\n\
                       total_active_file 300\ntotal_unevictable 10";
        let v1 = [
            ("memory.stat", v1_stat),
            ("cpu.cfs_quota_us", "75000"),
            ("cpu.cfs_period_us", "50000"),
            ("cpuset.effective_cpus", "0-1,6"),
            ("pids.max", "500"),
        ];
        let v2 = [
            ("memory.max", "1000"),
            ("memory.high", "900"),
            ("memory.current", "800"),
            ("memory.stat", "anon 250\ninactive_file 150\nactive_file 300\nslab_reclaimable 50\nslab 70"),
            ("cpu.max", "75000 50000"),
            ("cpuset.cpus.effective", "0-1,6"),
            ("pids.max", "500"),
        ];

        let expected = [900, 300, 1500, 3, 500].map(Some);
        assert_eq!(read_fake_cgroup(false, &v1), expected);
        assert_eq!(read_fake_cgroup(true, &v2), expected);
    }

    #[test]
    fn unlimited_cgroups_and_the_root_cgroup_have_no_limits() {
        let v1 = [
            ("memory.stat", "hierarchical_memory_limit 9223372036854771712"),
            ("cpu.cfs_quota_us", "-1"),
            ("cpu.cfs_period_us", "100000"),
            ("pids.max", "max"),
        ];
        let v2 = [("memory.max", "max"), ("memory.high", "max"), ("cpu.max", "max 100000"), ("pids.max", "max")];

        let expected = [None, Some(0), None, None, None];
        assert_eq!(read_fake_cgroup(false, &v1), expected);
        assert_eq!(read_fake_cgroup(true, &v2), expected);
        assert_eq!(read_fake_cgroup(true, &[]), expected);
    }

    #[test]
    fn every_set_of_ten_processors_is_counted() {
        for set in 1..1_u32 << 10 {
            let members: Vec<u32> = (0..10).filter(|processor| set >> processor & 1 == 1).collect();
            let mut ranges = Vec::new();
            for run in members.chunk_by(|one, next| one + 1 == *next) {
                ranges.push(match run {
                    [first, .., last] => format!("{first}-{last}"),
                    _ => run[0].to_string(),
                });
            }

            assert_eq!(count_processors(&ranges.join(",")), Some(members.len() as u64), "{ranges:?}");
        }

        for invalid in ["", "\n", "3-1", "1,", "-1", "0-99999999999", "a"] {
            assert_eq!(count_processors(invalid), None, "{invalid:?}");
        }
    }
}
