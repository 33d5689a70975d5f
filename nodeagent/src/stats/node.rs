//! Measures the whole machine, and the network interfaces of the machine and of its pods.

use std::collections::BTreeMap;
use std::time::Duration;

use minipod_podshim::protocol::Limits;

use super::cgroup::{Memory, Usage, from_ticks};
use super::pods::CgroupStats;
use crate::clock::wall_ms;
use crate::manifest::Uid;
use crate::net::{is_veth_name, veth_names};
use crate::node::capacity::{CpuTimes, NodeCgroup};
use crate::node::kernel_tables::{Interface, interface, numbers};

/// Resource usage of the whole machine, or of the node's cgroup where that allows less.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeStats {
    /// The time of the measurement.
    pub wall_ms: u64,
    /// The machine's boot time.
    pub started_wall_ms: u64,
    /// The number of processors.
    pub processors: u64,
    /// Total memory.
    pub memory_bytes: u64,
    /// The size of the swap space.
    pub swap_bytes: u64,
    /// CPU and memory usage. The working set is all memory that is not available, as for evictions and `minictl top`.
    pub usage: Usage,
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

impl NodeStats {
    /// Describes the whole machine, or the pods' parent cgroup. Both use the boot time as their start time.
    #[must_use]
    pub fn outer_cgroup(&self, path: &str, usage: Usage, memory_limit_bytes: Option<u64>) -> CgroupStats {
        let limits = Limits { memory_limit_bytes, ..Limits::default() };
        CgroupStats {
            path: path.to_owned(),
            wall_ms: self.wall_ms,
            started_wall_ms: self.started_wall_ms,
            limits,
            usage,
        }
    }

    /// Measures the node.
    #[must_use]
    pub fn now() -> NodeStats {
        let names =
            ["MemTotal:", "MemFree:", "MemAvailable:", "AnonPages:", "Cached:", "Mapped:", "SwapTotal:", "SwapFree:"];
        let [mut memory_bytes, free, available, rss_bytes, cache_bytes, mapped_bytes, swap_bytes, free_swap] =
            numbers(&read("/proc/meminfo"), names).map(|kib| kib << 10);
        let [faults, major_faults] = numbers(&read("/proc/vmstat"), ["pgfault", "pgmajfault"]);
        let mut memory = Memory {
            usage_bytes: memory_bytes.saturating_sub(free.min(available)),
            working_set_bytes: memory_bytes.saturating_sub(available),
            rss_bytes,
            cache_bytes,
            mapped_bytes,
            swap_bytes: swap_bytes.saturating_sub(free_swap),
            faults,
            major_faults,
        };

        let cgroup = NodeCgroup::detect();
        if let Some(limited) = cgroup.limited_memory() {
            memory_bytes = limited.capacity;
            memory = Memory {
                usage_bytes: limited.used(),
                working_set_bytes: limited.used(),
                rss_bytes: rss_bytes.min(limited.used()),
                ..Memory::default()
            };
        }

        let cpu = cgroup.limited_cpu_used_us().map_or_else(|| from_ticks(CpuTimes::now().busy), Duration::from_micros);
        NodeStats {
            wall_ms: wall_ms(),
            started_wall_ms: numbers(&read("/proc/stat"), ["btime"])[0] * 1000,
            processors: cgroup.cpu_milli().div_ceil(1000),
            memory_bytes,
            swap_bytes,
            usage: Usage { cpu, memory },
        }
    }
}

/// The name of the network interface in each pod.
pub const POD_INTERFACE: &str = "eth0";

/// The network interfaces of the node, by name. They include the node's end of each pod's veth, so one file has the
/// traffic of all pods.
#[derive(Debug, Default)]
pub struct Interfaces(BTreeMap<String, Interface>);

impl Interfaces {
    /// Reads the counters.
    #[must_use]
    pub fn now() -> Interfaces {
        let table = read("/proc/self/net/dev");
        Interfaces(table.lines().filter_map(interface).map(|(name, it)| (name.to_owned(), it)).collect())
    }

    /// The traffic of a pod, as the pod sees it. `None` for a `hostNetwork` pod.
    #[must_use]
    pub fn of_pod(&self, uid: &Uid) -> Option<Interface> {
        let outside = veth_names(&uid.0).find_map(|name| self.0.get(&name))?;
        Some(Interface { receive: outside.transmit, transmit: outside.receive })
    }

    /// The machine's own interfaces, without loopback.
    pub fn of_node(&self) -> impl Iterator<Item = (&str, Interface)> {
        let own = self.0.iter().filter(|(name, _)| *name != "lo" && !is_veth_name(name));
        own.map(|(name, interface)| (name.as_str(), *interface))
    }
}

/// The path of a block device, such as `/dev/sda`.
#[must_use]
pub fn device_path(major: u32, minor: u32) -> String {
    let target = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).unwrap_or_default();
    match target.file_name() {
        Some(name) => format!("/dev/{}", name.display()),
        None => format!("/dev/block/{major}:{minor}"),
    }
}
