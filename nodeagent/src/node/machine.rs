//! Reads the resources and the properties of this machine.

use std::collections::BTreeMap;
use std::path::Path;

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::NodeSystemInfo;

/// Memory that is reserved for the system and the agent, so that pods cannot use it. `--allocatable` overrides it.
const RESERVED_MEMORY_BYTES: u64 = 256 << 20;
/// CPU that pods cannot use, in thousandths of a CPU.
const RESERVED_CPU_MILLI: i64 = 100;
/// Maximum number of pods on a node (Kubernetes' default).
const DEFAULT_PODS: i64 = 110;
/// Disk space that pods cannot use, in percent (Kubernetes' default threshold for nodefs).
const RESERVED_DISK_PERCENT: u64 = 10;

/// Facts of the machine that do not change while the agent runs.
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

/// A value of /proc/meminfo; 0 if there is none.
fn meminfo_bytes(key: &str) -> u64 {
    read("/proc/meminfo")
        .lines()
        .find_map(|line| {
            line.strip_prefix(key)?.strip_prefix(':')?.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()
        })
        .map_or(0, |kib| kib * 1024)
}

/// The machine's memory, and the part of it that is available without swapping, in bytes.
#[must_use]
pub fn memory() -> (u64, u64) {
    (meminfo_bytes("MemTotal"), meminfo_bytes("MemAvailable"))
}

/// The time that the machine's processors have spent since the boot, in clock ticks.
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

    /// The average CPU use between the sample `earlier` and this sample, in millionths of a CPU.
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

/// The size of a file system, and how much of it is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Disk {
    /// Size of the file system.
    pub bytes: u64,
    /// Bytes that can still be written.
    pub free_bytes: u64,
    /// Maximum number of files; 0 if the file system has no such limit.
    pub inodes: u64,
    /// Number of files that can still be created.
    pub free_inodes: u64,
}

/// The size of the file system that contains `path`. `None` if it cannot be read.
#[must_use]
pub fn disk(path: &Path) -> Option<Disk> {
    let stat = nix::sys::statvfs::statvfs(path).ok()?;
    Some(Disk {
        bytes: stat.blocks() * stat.fragment_size(),
        free_bytes: stat.blocks_available() * stat.fragment_size(),
        inodes: stat.files(),
        free_inodes: stat.files_available(),
    })
}

impl Machine {
    /// Reads the properties of this machine. `data_dir` is on the disk that pods use. `stated_allocatable` are the
    /// resources of `--allocatable`, by name.
    #[must_use]
    pub fn read(data_dir: &Path, stated_allocatable: BTreeMap<String, Quantity>) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, |count| i64::try_from(count.get()).unwrap_or(1));
        let memory = meminfo_bytes("MemTotal");
        let disk = disk(data_dir).unwrap_or_default().bytes;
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
        allocatable.extend(stated_allocatable);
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
        architecture: match std::env::consts::ARCH {
            "x86_64" => "amd64".to_owned(),
            "aarch64" => "arm64".to_owned(),
            other => other.to_owned(),
        },
        ..NodeSystemInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::CpuTimes;

    #[test]
    fn idle_and_stolen_time_is_no_use() {
        let times = |first_line: &str| CpuTimes::parse(&format!("cpu  {first_line}\ncpu0 1\ncpu1 1\nintr 5\n"));
        let earlier = times("10 10 10 10 10 10 10 10 0 0");
        assert_eq!(times("40 20 30 50 30 15 20 25 99 99").micros_since(earlier), 1_000_000);
        assert_eq!(earlier.micros_since(earlier), 0);
    }
}
