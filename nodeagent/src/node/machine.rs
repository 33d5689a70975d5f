//! Reads the resources and the properties of this machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::NodeSystemInfo;
use serde::Serialize;

use super::capacity::{NodeCgroup, machine_memory, read};
use super::lock;

/// Memory that is reserved for the system and the agent, so that pods cannot use it. `--allocatable` overrides it.
const RESERVED_MEMORY_BYTES: u64 = 256 << 20;
/// A container has no kernel and few services of its own, so it reserves a quarter of its memory, but at least this.
const MIN_RESERVED_MEMORY_BYTES: u64 = 64 << 20;
/// CPU that pods cannot use, in millicores. A node with less than one CPU reserves a tenth.
const RESERVED_CPU_MILLI: u64 = 100;
/// Maximum number of pods on a node (Kubernetes' default).
const DEFAULT_PODS: i64 = 110;
/// Disk space that pods cannot use, in percent (Kubernetes' default threshold for nodefs).
const RESERVED_DISK_PERCENT: u64 = 10;

/// The properties of the machine, and the resources that the node has of it.
#[derive(Debug)]
pub struct Machine {
    /// Kernel, operating system, and the machine's ids.
    pub info: NodeSystemInfo,
    /// The machine's host name.
    pub hostname: String,
    /// The machine's whole memory, and the size of the disk that pods use. They are read once, because they fluctuate
    /// with a memory balloon or on ZFS.
    total_memory_bytes: u64,
    disk_bytes: u64,
    /// The value of `--allocatable`.
    configured_allocatable: BTreeMap<String, Quantity>,
    share: Mutex<NodeShare>,
}

/// The part of the machine that the node's cgroup allows. It changes when a running container is resized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NodeShare {
    memory_limit_bytes: Option<u64>,
    cpu_milli: u64,
    max_tasks: Option<u64>,
}

impl NodeShare {
    fn now() -> Self {
        let cgroup = NodeCgroup::detect();
        Self {
            memory_limit_bytes: cgroup.limited_memory().map(|memory| memory.capacity),
            cpu_milli: cgroup.cpu_milli(),
            max_tasks: cgroup.tasks().map(|tasks| tasks.capacity),
        }
    }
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

impl Machine {
    /// Reads the properties of this machine. `data_dir` is on the disk that pods use. `configured_allocatable` is the
    /// value of `--allocatable`.
    #[must_use]
    pub fn read(data_dir: &Path, configured_allocatable: BTreeMap<String, Quantity>) -> Self {
        Self {
            info: system_info(),
            hostname: read("/proc/sys/kernel/hostname"),
            total_memory_bytes: machine_memory().capacity,
            disk_bytes: FileSystem::of(data_dir).unwrap_or_default().capacity_bytes,
            configured_allocatable,
            share: Mutex::new(NodeShare::now()),
        }
    }

    /// Reads the limits of the node's cgroup again. Returns whether they have changed.
    pub fn refresh_capacity(&self) -> bool {
        let share = NodeShare::now();
        std::mem::replace(&mut *lock(&self.share), share) != share
    }

    /// The node's resources.
    #[must_use]
    pub fn capacity(&self) -> BTreeMap<String, Quantity> {
        let cpu_milli = lock(&self.share).cpu_milli;
        resources(cpu_milli, self.memory_bytes(), self.disk_bytes)
    }

    /// The resources that pods may use.
    #[must_use]
    pub fn allocatable(&self) -> BTreeMap<String, Quantity> {
        let cpu_milli = lock(&self.share).cpu_milli;
        let mut allocatable = resources(
            cpu_milli - RESERVED_CPU_MILLI.min(cpu_milli / 10),
            self.allocatable_memory_bytes(),
            self.disk_bytes / 100 * (100 - RESERVED_DISK_PERCENT),
        );

        allocatable.extend(self.configured_allocatable.clone());
        allocatable
    }

    /// The node's memory.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        lock(&self.share).memory_limit_bytes.unwrap_or(self.total_memory_bytes)
    }

    /// The memory that pods may use.
    #[must_use]
    pub fn allocatable_memory_bytes(&self) -> u64 {
        let limit = lock(&self.share).memory_limit_bytes;
        match limit {
            Some(limit) if !self.configured_allocatable.contains_key("memory") => {
                limit.saturating_sub((limit / 4).clamp(MIN_RESERVED_MEMORY_BYTES, RESERVED_MEMORY_BYTES))
            }
            _ => self.allocatable_memory_bytes_without_cgroup(),
        }
    }

    /// The memory that pods could use if the node had the whole machine.
    fn allocatable_memory_bytes_without_cgroup(&self) -> u64 {
        match self.configured_allocatable.get("memory") {
            Some(configured) => u64::try_from(configured.value_ceil()).unwrap_or(0),
            None => self.total_memory_bytes.saturating_sub(RESERVED_MEMORY_BYTES),
        }
    }

    /// The maximum number of processes and threads on the node.
    #[must_use]
    pub fn max_tasks(&self) -> Option<u64> {
        lock(&self.share).max_tasks
    }
}

fn resources(cpu_milli: u64, memory_bytes: u64, disk_bytes: u64) -> BTreeMap<String, Quantity> {
    BTreeMap::from([
        ("cpu".to_owned(), Quantity::from_milli(cpu_milli.cast_signed())),
        ("memory".to_owned(), Quantity::from_size(memory_bytes)),
        ("ephemeral-storage".to_owned(), Quantity::from_size(disk_bytes)),
        ("pods".to_owned(), Quantity::from_units(DEFAULT_PODS)),
    ])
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
    use super::*;

    #[test]
    fn the_reserve_shrinks_with_the_nodes_cgroup() {
        let mut machine = Machine::read(Path::new("/"), BTreeMap::new());
        machine.total_memory_bytes = 8 << 30;

        for (limit_mib, cpu_milli, expected) in [
            (None, 4000, ["4", "8Gi", "3900m", "7936Mi"]),
            (Some(2048), 1000, ["1", "2Gi", "900m", "1792Mi"]),
            (Some(512), 500, ["500m", "512Mi", "450m", "384Mi"]),
            (Some(128), 100, ["100m", "128Mi", "90m", "64Mi"]),
        ] {
            let memory_limit_bytes = limit_mib.map(|mib: u64| mib << 20);
            machine.share = Mutex::new(NodeShare { memory_limit_bytes, cpu_milli, max_tasks: None });

            let capacity = machine.capacity();
            let allocatable = machine.allocatable();
            let found = [&capacity["cpu"], &capacity["memory"], &allocatable["cpu"], &allocatable["memory"]];
            assert_eq!(found.map(ToString::to_string), expected);
        }
    }
}
