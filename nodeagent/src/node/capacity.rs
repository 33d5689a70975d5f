//! Measures the memory, CPU and process ids that a node has: those of its machine, unless a cgroup allows less.
//!
//! The cgroup that counts is the parent of the pods' cgroup, which is the top of the mounted hierarchy. In an LXC or
//! Docker container, that is the container's cgroup. A limit on the agent's own systemd unit does not apply to pods, so
//! it does not count.

use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::kernel_tables::numbers;

/// How much of a resource there is, and how much of it is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Supply {
    /// The amount that is free.
    pub available: u64,
    /// The total amount.
    pub capacity: u64,
}

impl Supply {
    /// The amount that is not free.
    #[must_use]
    pub fn used(self) -> u64 {
        self.capacity.saturating_sub(self.available)
    }

    fn of_limit(capacity: u64, used: u64) -> Self {
        Self { available: capacity.saturating_sub(used), capacity }
    }

    /// The supply if `other` applies too.
    fn within(self, other: Self) -> Self {
        Self { available: self.available.min(other.available), capacity: self.capacity.min(other.capacity) }
    }
}

/// The content of a file of the kernel, without its final newline. Empty if it cannot be read.
pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// The machine's memory, and the part of it that is available without swapping, in bytes.
#[must_use]
pub fn machine_memory() -> Supply {
    let [total_kib, available_kib] = numbers(&read("/proc/meminfo"), ["MemTotal:", "MemAvailable:"]);
    Supply { available: available_kib << 10, capacity: total_kib << 10 }
}

/// The machine's processes and threads. Their maximum is the lower of the kernel's `pid_max` and `threads-max`.
fn machine_tasks() -> Option<Supply> {
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"].map(|path| read(path).parse().ok());
    let max_tasks = limits.into_iter().flatten().min()?;

    // An example is `0.20 0.18 0.12 1/80 11206`. The fourth field has the running threads and all threads (proc(5)).
    let load = read("/proc/loadavg");
    let (_, all) = load.split_ascii_whitespace().nth(3)?.split_once('/')?;
    Some(Supply::of_limit(max_tasks, all.parse().ok()?))
}

/// The machine's CPU times since boot, in clock ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CpuTimes {
    /// The number of processors.
    pub processors: u64,
    /// The time in which the processors were busy, summed over all processors.
    pub busy: u64,
    /// The total time, including idle time, summed over all processors.
    pub all: u64,
}

impl CpuTimes {
    /// Reads the current values.
    #[must_use]
    pub fn now() -> Self {
        Self::parse(&read("/proc/stat"))
    }

    /// Reads /proc/stat. Its first line has these times: user, nice, system, idle, iowait, irq, softirq, steal.
    fn parse(stat: &str) -> Self {
        let words = stat.lines().next().unwrap_or_default().split_ascii_whitespace();
        let times: Vec<u64> = words.skip(1).take(8).filter_map(|word| word.parse().ok()).collect();
        Self {
            processors: stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count() as u64,
            busy: [0, 1, 2, 5, 6].into_iter().filter_map(|index| times.get(index)).sum(),
            all: times.iter().sum(),
        }
    }

    /// The average CPU usage between the sample `earlier` and this sample, in millionths of a CPU.
    #[must_use]
    pub fn micros_since(self, earlier: Self) -> u64 {
        let busy = self.busy.saturating_sub(earlier.busy) * self.processors * 1_000_000;
        busy.checked_div(self.all.saturating_sub(earlier.all)).unwrap_or(0)
    }
}

/// The cgroup that contains the whole node. On a machine of its own this is the root cgroup, which has no limits.
#[derive(Debug, Clone)]
pub struct NodeCgroup(Option<CgroupHandle>);

impl NodeCgroup {
    /// Finds the cgroup. A machine without cgroups has no limits.
    #[must_use]
    pub fn detect() -> Self {
        Self(Cgroups::detect().ok().map(|cgroups| cgroups.root("")))
    }

    /// The cgroup's memory, if it has a limit that the machine can reach.
    #[must_use]
    pub fn limited_memory(&self) -> Option<Supply> {
        let group = self.0.as_ref()?;
        let limit = group.effective_memory_limit_bytes()?;

        (limit <= machine_memory().capacity).then(|| Supply::of_limit(limit, group.unreclaimable_bytes()))
    }

    /// The memory that the node can use. Other containers can exhaust the machine before the cgroup is full.
    #[must_use]
    pub fn memory(&self) -> Supply {
        self.limited_memory().into_iter().fold(machine_memory(), Supply::within)
    }

    /// The processes and threads that the node can have.
    #[must_use]
    pub fn tasks(&self) -> Option<Supply> {
        let of_cgroup = self.0.as_ref().and_then(|group| Some(Supply::of_limit(group.pids_limit()?, group.tasks())));
        machine_tasks().into_iter().chain(of_cgroup).reduce(Supply::within)
    }

    /// The CPU that the node can use, in millicores.
    #[must_use]
    pub fn cpu_milli(&self) -> u64 {
        // Without the cpuset controller, the cpuset of a container shows only in the affinity of its processes.
        let in_cpuset = self.0.as_ref().and_then(CgroupHandle::processors).or_else(processors_in_affinity);
        let processors = in_cpuset.into_iter().fold(CpuTimes::now().processors, u64::min).max(1);

        let quota = self.0.as_ref().and_then(CgroupHandle::cpu_limit_milli);
        quota.into_iter().fold(processors * 1000, u64::min)
    }

    /// The CPU time of the cgroup in microseconds, if the node has only a part of the machine's CPU.
    #[must_use]
    pub fn limited_cpu_used_us(&self) -> Option<u64> {
        let is_limited = self.cpu_milli() < CpuTimes::now().processors * 1000;
        if is_limited { self.0.as_ref()?.cpu_used_us() } else { None }
    }
}

fn processors_in_affinity() -> Option<u64> {
    let allowed = sched_getaffinity(Pid::this()).ok()?;
    Some((0..CpuSet::count()).filter(|processor| allowed.is_set(*processor) == Ok(true)).count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_steal_time_do_not_count_as_cpu_usage() {
        let times = |first_line: &str| CpuTimes::parse(&format!("cpu  {first_line}\ncpu0 1\ncpu1 1\nintr 5\n"));
        let earlier = times("10 10 10 10 10 10 10 10 0 0");
        assert_eq!(times("40 20 30 50 30 15 20 25 99 99").micros_since(earlier), 1_000_000);
        assert_eq!(earlier.micros_since(earlier), 0);
    }

    fn node_with_limits(dir: &std::path::Path, [memory, cpu, pids]: [&str; 3]) -> NodeCgroup {
        let limits = [("memory.max", memory), ("cpu.max", cpu), ("pids.max", pids), ("cpuset.cpus.effective", "0")];
        let usage = [("memory.current", "300"), ("cpu.stat", "usage_usec 77"), ("pids.current", "4")];
        for (name, content) in limits.into_iter().chain(usage) {
            std::fs::write(dir.join(name), content).expect("a file");
        }

        NodeCgroup(Some(Cgroups::V2(dir.to_owned()).root("")))
    }

    #[test]
    fn a_node_has_the_lower_of_its_cgroups_limits_and_its_machines_resources() {
        let dir = tempfile::tempdir().expect("a directory");

        let small = node_with_limits(dir.path(), ["1000", "50000 100000", "10"]);
        assert_eq!(small.memory(), Supply { available: 700, capacity: 1000 });
        assert_eq!(small.tasks(), Some(Supply { available: 6, capacity: 10 }));
        assert_eq!((small.cpu_milli(), small.limited_cpu_used_us()), (500, Some(77)));

        let huge = node_with_limits(dir.path(), ["1125899906842624", "90000000 100000", "99999999"]);
        assert_eq!((huge.limited_memory(), huge.memory().capacity), (None, machine_memory().capacity));
        assert_eq!(huge.tasks().map(|tasks| tasks.capacity), machine_tasks().map(|tasks| tasks.capacity));
        assert_eq!(huge.cpu_milli(), 1000, "the cpuset has one processor");
    }
}
