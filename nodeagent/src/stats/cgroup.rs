//! Reads cgroup v1 and v2 counters.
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

/// A single read returns a whole file if it fits. `memory.stat` is 2 KiB, and `io.stat` 100 bytes per device.
const BUFFER_BYTES: usize = 32 << 10;

/// Memory usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Memory {
    /// All memory, including the page cache.
    pub usage_bytes: u64,
    /// The memory that the kernel cannot reclaim immediately.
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
    /// The number of page faults that required disk I/O.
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

/// Throttling caused by a CPU limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Throttling {
    /// The number of periods in which the cgroup had work.
    pub periods: u64,
    /// The number of periods in which it has used up its quota.
    pub throttled_periods: u64,
    /// The total time throttled.
    pub throttled: Duration,
}

/// Additional container counters. Those that the kernel does not provide are `None`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// CPU time in user mode.
    pub user: Duration,
    /// CPU time in kernel mode.
    pub system: Duration,
    /// Peak memory usage.
    pub peak_bytes: Option<u64>,
    /// The number of OOM-killed processes.
    pub oom_kills: u64,
    /// The number of threads.
    pub threads: Option<u64>,
    /// Block I/O. Empty with cgroup v1, where pods have no blkio cgroup.
    pub io: Vec<DeviceIo>,
}

/// Reads the cgroups below the pods' parent cgroup. The methods' `cgroup` argument is a path relative to it.
#[derive(Debug)]
pub struct Reader {
    is_v2: bool,
    /// The directory of the pods' parent cgroup, for each controller.
    roots: Vec<(String, OwnedFd)>,
    files: Arc<OpenFiles>,
    buffer: Vec<u8>,
}

/// Converts the clock ticks of /proc and of `cpuacct.stat`. There are 100 per second on all supported architectures.
#[must_use]
pub fn from_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks.saturating_mul(10))
}

impl Reader {
    /// `root` is the name of the pods' parent cgroup.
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

    /// CPU and memory usage; `None` if the cgroup is gone.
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

    /// CPU throttling; `None` if the cgroup is gone.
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
