//! Reads the resources and the properties of this machine.

use std::collections::BTreeMap;
use std::path::Path;

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::NodeSystemInfo;
use serde::Serialize;

use super::kernel_tables::numbers;

/// Memory that is reserved for the system and the agent, so that pods cannot use it. `--allocatable` overrides it.
const RESERVED_MEMORY_BYTES: u64 = 256 << 20;
/// CPU that pods cannot use, in millicores.
const RESERVED_CPU_MILLI: i64 = 100;
/// Maximum number of pods on a node (Kubernetes' default).
const DEFAULT_PODS: i64 = 110;
/// Disk space that pods cannot use, in percent (Kubernetes' default threshold for nodefs).
const RESERVED_DISK_PERCENT: u64 = 10;

/// Properties of the machine that do not change while the agent runs.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    /// Kernel, operating system, and the machine's ids.
    pub info: NodeSystemInfo,
    /// The machine's host name.
    pub hostname: String,
    /// The machine's resources.
    pub capacity: BTreeMap<String, Quantity>,
    /// The resources that pods may use.
    pub allocatable: BTreeMap<String, Quantity>,
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// The machine's memory, and the part of it that is available without swapping, in bytes.
#[must_use]
pub fn memory() -> (u64, u64) {
    let [total_kib, available_kib] = numbers(&read("/proc/meminfo"), ["MemTotal:", "MemAvailable:"]);
    (total_kib << 10, available_kib << 10)
}

/// The size and usage of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "the names of the kubelet's summary")]
pub struct FileSystem {
    pub available_bytes: u64,
    pub capacity_bytes: u64,
    pub used_bytes: u64,
    pub inodes_free: u64,
    pub inodes: u64,
    pub inodes_used: u64,
}

impl FileSystem {
    /// The file system of a directory. `None` for anything else, such as the device of a block volume. May hang.
    #[must_use]
    pub fn of(dir: &Path) -> Option<FileSystem> {
        // The trailing slash makes the kernel refuse everything but a directory.
        let stat = nix::sys::statvfs::statvfs(&dir.join("")).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        Some(FileSystem {
            available_bytes: bytes(stat.blocks_available()),
            capacity_bytes: bytes(stat.blocks()),
            used_bytes: bytes(stat.blocks().saturating_sub(stat.blocks_free())),
            inodes_free: stat.files_free(),
            inodes: stat.files(),
            inodes_used: stat.files().saturating_sub(stat.files_free()),
        })
    }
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

/// Returns the maximum and the current number of processes and threads. The maximum is the lower of the kernel's
/// `pid_max` and `threads-max`.
#[must_use]
pub fn tasks() -> Option<(u64, u64)> {
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"].map(|path| read(path).parse().ok());
    let max_tasks = limits.into_iter().flatten().min()?;
    // An example is `0.20 0.18 0.12 1/80 11206`. The fourth field has the running threads and all threads (proc(5)).
    let load = read("/proc/loadavg");
    let (_, all) = load.split_ascii_whitespace().nth(3)?.split_once('/')?;
    Some((max_tasks, all.parse().ok()?))
}

impl Machine {
    /// Reads the properties of this machine. `data_dir` is on the disk that pods use. `configured_allocatable` is the
    /// value of `--allocatable`.
    #[must_use]
    pub fn read(data_dir: &Path, configured_allocatable: BTreeMap<String, Quantity>) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, |count| i64::try_from(count.get()).unwrap_or(1));
        let (memory, _) = memory();
        let disk = FileSystem::of(data_dir).unwrap_or_default().capacity_bytes;
        let capacity = BTreeMap::from([
            ("cpu".to_owned(), Quantity::from_units(cpus)),
            ("memory".to_owned(), Quantity::from_size(memory)),
            ("ephemeral-storage".to_owned(), Quantity::from_size(disk)),
            ("pods".to_owned(), Quantity::from_units(DEFAULT_PODS)),
        ]);
        let mut allocatable = capacity.clone();
        let cpu = Quantity::from_milli((cpus * 1000 - RESERVED_CPU_MILLI).max(0));
        allocatable.insert("cpu".to_owned(), cpu);
        allocatable.insert("memory".to_owned(), Quantity::from_size(memory.saturating_sub(RESERVED_MEMORY_BYTES)));
        allocatable
            .insert("ephemeral-storage".to_owned(), Quantity::from_size(disk / 100 * (100 - RESERVED_DISK_PERCENT)));
        allocatable.extend(configured_allocatable);
        let hostname = read("/proc/sys/kernel/hostname");
        Self { info: system_info(), hostname, capacity, allocatable }
    }

    /// The machine's memory in bytes, for OOM scores.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.capacity.get("memory").map_or(0, |quantity| u64::try_from(quantity.value_ceil()).unwrap_or(0))
    }
}

fn system_info() -> NodeSystemInfo {
    let os_image = read("/etc/os-release")
        .lines()
        .find_map(|line| line.strip_prefix("PRETTY_NAME="))
        .map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned());

    let machine_id = read("/etc/machine-id");
    let version = concat!("minipod://", env!("CARGO_PKG_VERSION"));
    NodeSystemInfo {
        system_uuid: Some(read("/sys/class/dmi/id/product_uuid"))
            .filter(|id| !id.is_empty())
            .unwrap_or(machine_id.clone()),
        machine_id,
        boot_id: read("/proc/sys/kernel/random/boot_id"),
        kernel_version: read("/proc/sys/kernel/osrelease"),
        os_image,
        container_runtime_version: version.to_owned(),
        // Tools compare this version with that of the API server.
        kubelet_version: format!(
            "v1.{}.0+minipod.{}",
            minipod_proto::api_level::MINOR,
            minipod_component_base::version::full().replace('+', ".")
        ),
        operating_system: "linux".to_owned(),
        architecture: minipod_component_base::version::architecture().to_owned(),
        ..NodeSystemInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::CpuTimes;

    #[test]
    fn idle_and_steal_time_do_not_count_as_cpu_usage() {
        let times = |first_line: &str| CpuTimes::parse(&format!("cpu  {first_line}\ncpu0 1\ncpu1 1\nintr 5\n"));
        let earlier = times("10 10 10 10 10 10 10 10 0 0");
        assert_eq!(times("40 20 30 50 30 15 20 25 99 99").micros_since(earlier), 1_000_000);
        assert_eq!(earlier.micros_since(earlier), 0);
    }
}
