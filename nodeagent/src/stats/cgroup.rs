//! Reads the counters of cgroups, of version 1 and 2.
//!
//! A scrape needs thousands of these files, and their system calls are most of its cost. So each file takes one call,
//! and all files share one buffer.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use minipod_podshim::cgroup::Cgroups;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;

use super::open_files::OpenFiles;
use crate::clock::boot_ms;
use crate::node::kernel_tables::{DeviceIo, device_io, numbers};

/// The kernel returns each of the files whole with one read if it fits. `memory.stat` has 2 KiB, and `io.stat` 100
/// bytes for each device.
const BUFFER_BYTES: usize = 32 << 10;

/// Memory usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Memory {
    /// All memory, including the page cache.
    pub usage_bytes: u64,
    /// The memory that the kernel cannot free at once.
    pub working_set_bytes: u64,
    /// Anonymous memory.
    pub rss_bytes: u64,
    /// The page cache.
    pub cache_bytes: u64,
    /// The part of the cache that processes have mapped.
    pub mapped_bytes: u64,
    /// The memory that is swapped out.
    pub swap_bytes: u64,
    /// The number of page faults.
    pub faults: u64,
    /// The number of page faults that have waited for a disk.
    pub major_faults: u64,
}

/// CPU and memory usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The CPU time so far.
    pub cpu: Duration,
    /// Current memory usage.
    pub memory: Memory,
}

/// The effect of a CPU limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Throttling {
    /// The number of periods in which the cgroup had work.
    pub periods: u64,
    /// The number of periods in which it has used up its quota.
    pub throttled_periods: u64,
    /// The time for which it was stopped.
    pub throttled: Duration,
}

/// Additional counters of a container. `None`: the kernel does not have this one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// The CPU time outside of the kernel.
    pub user: Duration,
    /// The CPU time in the kernel.
    pub system: Duration,
    /// The largest use of memory so far.
    pub peak_bytes: Option<u64>,
    /// The number of processes that the kernel has killed for lack of memory.
    pub oom_kills: u64,
    /// The number of threads.
    pub threads: Option<u64>,
    /// Block I/O. Empty in version 1, where pods have no cgroup of the controller blkio.
    pub io: Vec<DeviceIo>,
}

/// Reads the cgroups below that of all pods. The argument `cgroup` of the methods is a path from there.
#[derive(Debug)]
pub struct Reader {
    is_v2: bool,
    /// The directory of all pods, for each controller.
    roots: Vec<(String, OwnedFd)>,
    files: Arc<OpenFiles>,
    buffer: Vec<u8>,
}

/// Converts the clock ticks of /proc and of `cpuacct.stat`. A second has 100 on all supported processors.
#[must_use]
pub fn from_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks.saturating_mul(10))
}

impl Reader {
    /// `root` is the name of the cgroup of all pods.
    #[must_use]
    pub fn open(cgroups: &Cgroups, root: &str, files: Arc<OpenFiles>) -> Reader {
        let directories = cgroups.root(root).directories().into_iter();
        let roots = directories.filter_map(|(controller, dir)| {
            Some((controller, open(&dir, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).ok()?))
        });
        Reader {
            is_v2: matches!(cgroups, Cgroups::V2(_)),
            roots: roots.collect(),
            files,
            buffer: vec![0; BUFFER_BYTES],
        }
    }

    /// The use of CPU and memory; `None` if the cgroup is gone.
    pub fn usage(&mut self, cgroup: &str) -> Option<Usage> {
        let cpu = if self.is_v2 {
            Duration::from_micros(self.table(cgroup, "cpu.stat", ["usage_usec"])?[0])
        } else {
            Duration::from_nanos(self.number(cgroup, "cpuacct.usage")?)
        };
        Some(Usage { cpu, memory: self.memory(cgroup)? })
    }

    fn memory(&mut self, cgroup: &str) -> Option<Memory> {
        let names = if self.is_v2 {
            ["inactive_file", "anon", "file", "file_mapped", "pgfault", "pgmajfault", ""]
        } else {
            [
                "total_inactive_file",
                "total_rss",
                "total_cache",
                "total_mapped_file",
                "total_pgfault",
                "total_pgmajfault",
                "total_swap",
            ]
        };

        let usage_bytes = self.number(cgroup, if self.is_v2 { "memory.current" } else { "memory.usage_in_bytes" })?;
        let [inactive_bytes, rss_bytes, cache_bytes, mapped_bytes, faults, major_faults, mut swap_bytes] =
            self.table(cgroup, "memory.stat", names)?;
        if self.is_v2 {
            swap_bytes = self.number(cgroup, "memory.swap.current").unwrap_or(0);
        }

        let working_set_bytes = usage_bytes.saturating_sub(inactive_bytes);
        Some(Memory {
            usage_bytes,
            working_set_bytes,
            rss_bytes,
            cache_bytes,
            mapped_bytes,
            swap_bytes,
            faults,
            major_faults,
        })
    }

    /// The effect of the CPU limit; `None` if the cgroup is gone.
    pub fn throttling(&mut self, cgroup: &str) -> Option<Throttling> {
        let names = ["nr_periods", "nr_throttled", if self.is_v2 { "throttled_usec" } else { "throttled_time" }];
        let [periods, throttled_periods, time] = self.table(cgroup, "cpu.stat", names)?;
        let throttled = if self.is_v2 { Duration::from_micros(time) } else { Duration::from_nanos(time) };
        Some(Throttling { periods, throttled_periods, throttled })
    }

    /// The additional counters; `None` if the cgroup is gone.
    pub fn details(&mut self, cgroup: &str) -> Option<Details> {
        let [user, system] = if self.is_v2 {
            self.table(cgroup, "cpu.stat", ["user_usec", "system_usec"])?.map(Duration::from_micros)
        } else {
            self.table(cgroup, "cpuacct.stat", ["user", "system"])?.map(from_ticks)
        };

        let events = if self.is_v2 { "memory.events" } else { "memory.oom_control" };
        Some(Details {
            user,
            system,
            peak_bytes: self.number(cgroup, if self.is_v2 { "memory.peak" } else { "memory.max_usage_in_bytes" }),
            oom_kills: self.table(cgroup, events, ["oom_kill"])?[0],
            threads: self.number(cgroup, "pids.current"),
            io: self.read(cgroup, "io.stat").unwrap_or_default().lines().filter_map(device_io).collect(),
        })
    }

    fn number(&mut self, cgroup: &str, file: &str) -> Option<u64> {
        self.read(cgroup, file)?.trim_end().parse().ok()
    }

    fn table<const N: usize>(&mut self, cgroup: &str, file: &str, names: [&str; N]) -> Option<[u64; N]> {
        Some(numbers(self.read(cgroup, file)?, names))
    }

    fn read(&mut self, cgroup: &str, file: &str) -> Option<&str> {
        let (controller, _) = file.split_once('.')?;
        let (_, root) = self.roots.iter().find(|(name, _)| self.is_v2 || name == controller)?;
        let length = self.files.read(root, [cgroup, file].join("/"), &mut self.buffer, boot_ms())?;
        std::str::from_utf8(self.buffer.get(..length)?).ok()
    }
}
