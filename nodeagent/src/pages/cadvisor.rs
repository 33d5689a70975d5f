//! Renders the kubelet endpoint ("page") `/metrics/cadvisor`. As with a kubelet, it has series for the machine
//! (`id="/"`), for all pods together, for each pod (no `container` and no `image`) and for each container. A pod's
//! network metrics are attributed to its infra (pause) container.

use std::collections::BTreeMap;
use std::time::Duration;

use minipod_component_base::exposition::{Exposition, SeriesLabels, labels};
use minipod_proto::Resource;

use super::KubeletPages;
use crate::manifest::resources::CPU_PERIOD_US;
use crate::node::kernel_tables::{Interface, Traffic};
use crate::node::machine::FileSystem;
use crate::stats::cgroup::{Details, Reader, Throttling};
use crate::stats::node::{Interfaces, NodeStats, POD_INTERFACE, device_path};
use crate::stats::pods::{self, CgroupStats};

/// The typical output size per cgroup. Preallocating avoids copying the response.
const BYTES_PER_CGROUP: usize = 8 << 10;

/// The measurements of one cgroup.
#[derive(Default)]
struct Row {
    stats: CgroupStats,
    /// Only for a cgroup with a CPU limit.
    throttling: Option<Throttling>,
    /// Only for a container.
    details: Option<Details>,
}

impl Row {
    fn read(stats: CgroupStats, reader: &mut Reader) -> Row {
        let throttling = stats.limits.cpu_quota_us.and_then(|_| reader.throttling(&stats.path));
        Row { stats, throttling, details: None }
    }
}

/// The labels that each series has.
#[derive(Default, Clone, Copy)]
struct Identity<'a> {
    container: &'a str,
    id: &'a str,
    image: &'a str,
    name: &'a str,
    namespace: &'a str,
    pod: &'a str,
}

impl Identity<'_> {
    fn labels(self) -> SeriesLabels {
        labels(&[
            ("container", self.container),
            ("id", self.id),
            ("image", self.image),
            ("name", self.name),
            ("namespace", self.namespace),
            ("pod", self.pod),
        ])
    }
}

pub(super) fn page(pages: &KubeletPages, reader: &mut Reader) -> String {
    let node = NodeStats::now();
    let interfaces = Interfaces::now();
    let root = format!("/{}", pages.host.cgroup_root());
    let of_machine = Identity { id: "/", ..Identity::default() }.labels();
    let outer_row = |usage, limit_bytes| Row { stats: node.outer_cgroup("", usage, limit_bytes), ..Row::default() };
    let mut rows = vec![(of_machine.clone(), outer_row(node.usage, Some(node.memory_bytes)))];
    if let Some(usage) = reader.usage(".") {
        let limit_bytes = pages.cgroups.get().and_then(|all| all.root(pages.host.cgroup_root()).memory_limit_bytes());
        rows.push((Identity { id: &root, ..Identity::default() }.labels(), outer_row(usage, limit_bytes)));
    }

    let mut traffic: Vec<(SeriesLabels, Interface)> =
        interfaces.of_node().map(|(name, interface)| (of_machine.and(&[("interface", name)]), interface)).collect();
    for pod in pods::measure(&pages.host.states, reader) {
        let id = format!("{root}/{}", pod.uid);
        let of_pod = Identity { id: &id, namespace: pod.pod.namespace(), pod: pod.pod.name(), ..Identity::default() };
        rows.push((of_pod.labels(), Row::read(pod.cgroup, reader)));
        if let Some(interface) = interfaces.of_pod(&pod.uid) {
            let infra = Identity { id: &format!("{id}/pause"), image: "minipod-pause", name: &pod.uid.0, ..of_pod };
            traffic.push((infra.labels().and(&[("interface", POD_INTERFACE)]), interface));
        }

        for container in pod.containers {
            let identity = Identity {
                container: &container.name,
                id: &format!("{root}/{}", container.cgroup.path),
                image: &container.image,
                name: &container.id,
                ..of_pod
            };
            let details = reader.details(&container.cgroup.path);
            rows.push((identity.labels(), Row { details, ..Row::read(container.cgroup, reader) }));
        }
    }

    let mut page = Exposition::with_capacity(rows.len() * BYTES_PER_CGROUP);
    cpu(&mut page, &rows);
    memory(&mut page, &rows);
    specs(&mut page, &rows);
    disk_io(&mut page, &rows);
    network(&mut page, &traffic, "receive", |interface| interface.receive);
    network(&mut page, &traffic, "transmit", |interface| interface.transmit);
    machine(&mut page, pages, &node, &of_machine);
    page.finish()
}

fn cpu(page: &mut Exposition, rows: &[(SeriesLabels, Row)]) {
    let mut total = page.counter("container_cpu_usage_seconds_total", "CPU time.");
    for (labels, row) in rows {
        total.sample(&labels.and(&[("cpu", "total")]), row.stats.usage.cpu);
    }

    page.counter("container_cpu_user_seconds_total", "CPU time outside of the kernel.")
        .each(rows, |row| Some(row.details.as_ref()?.user));
    page.counter("container_cpu_system_seconds_total", "CPU time in the kernel.")
        .each(rows, |row| Some(row.details.as_ref()?.system));
    page.counter("container_cpu_cfs_periods_total", "Periods of the CPU limit in which there was work.")
        .each(rows, |row| Some(row.throttling?.periods));
    page.counter("container_cpu_cfs_throttled_periods_total", "Periods in which the CPU limit was reached.")
        .each(rows, |row| Some(row.throttling?.throttled_periods));
    page.counter("container_cpu_cfs_throttled_seconds_total", "Time for which the CPU limit has stopped the work.")
        .each(rows, |row| Some(row.throttling?.throttled));
    page.gauge("container_threads", "Threads of all processes.").each(rows, |row| row.details.as_ref()?.threads);
}

fn memory(page: &mut Exposition, rows: &[(SeriesLabels, Row)]) {
    page.gauge("container_memory_usage_bytes", "All memory, with the cache of files.")
        .each(rows, |row| Some(row.stats.usage.memory.usage_bytes));
    page.gauge("container_memory_working_set_bytes", "Memory that the kernel cannot free at once.")
        .each(rows, |row| Some(row.stats.usage.memory.working_set_bytes));
    page.gauge("container_memory_rss", "Bytes of memory that belong to no file.")
        .each(rows, |row| Some(row.stats.usage.memory.rss_bytes));
    page.gauge("container_memory_cache", "Bytes in the cache of files.")
        .each(rows, |row| Some(row.stats.usage.memory.cache_bytes));
    page.gauge("container_memory_mapped_file", "Bytes of the cache that processes have mapped.")
        .each(rows, |row| Some(row.stats.usage.memory.mapped_bytes));
    page.gauge("container_memory_swap", "Bytes that are swapped out.")
        .each(rows, |row| Some(row.stats.usage.memory.swap_bytes));
    page.gauge("container_memory_max_usage_bytes", "The largest use of memory so far.")
        .each(rows, |row| row.details.as_ref()?.peak_bytes);
    page.counter("container_oom_events_total", "Processes that the kernel has killed for lack of memory.")
        .each(rows, |row| Some(row.details.as_ref()?.oom_kills));
}

fn specs(page: &mut Exposition, rows: &[(SeriesLabels, Row)]) {
    page.gauge("container_spec_cpu_period", "The period of the CPU limit, in microseconds.")
        .each(rows, |row| row.stats.limits.cpu_quota_us.and(Some(CPU_PERIOD_US)));
    page.gauge("container_spec_cpu_quota", "The CPU limit, in microseconds of each period.")
        .each(rows, |row| row.stats.limits.cpu_quota_us);
    page.gauge("container_spec_cpu_shares", "The CPU request; 1024 is one processor.")
        .each(rows, |row| row.stats.limits.cpu_shares);
    page.gauge("container_spec_memory_limit_bytes", "The memory limit; 0 if there is none.")
        .each(rows, |row| Some(row.stats.limits.memory_limit_bytes.unwrap_or(0)));
    page.gauge("container_start_time_seconds", "The time of the start, since 1970.")
        .each(rows, |row| Some(Duration::from_millis(row.stats.started_wall_ms)));
    page.gauge("container_last_seen", "The time of this measurement, in seconds since 1970.")
        .each(rows, |row| Some(row.stats.wall_ms / 1000));
}

fn disk_io(page: &mut Exposition, rows: &[(SeriesLabels, Row)]) {
    let mut paths = BTreeMap::new();
    let mut series = Vec::new();
    for (labels, row) in rows {
        for io in row.details.iter().flat_map(|details| &details.io) {
            let path = paths.entry((io.major, io.minor)).or_insert_with(|| device_path(io.major, io.minor));
            series.push((labels.and(&[("device", path.as_str())]), io));
        }
    }

    page.counter("container_fs_reads_total", "Reads from a disk.").each(&series, |io| Some(io.reads));
    page.counter("container_fs_writes_total", "Writes to a disk.").each(&series, |io| Some(io.writes));
    page.counter("container_fs_reads_bytes_total", "Data from a disk.").each(&series, |io| Some(io.read_bytes));
    page.counter("container_fs_writes_bytes_total", "Data to a disk.").each(&series, |io| Some(io.written_bytes));
}

fn network(
    page: &mut Exposition,
    series: &[(SeriesLabels, Interface)],
    direction: &str,
    of: fn(&Interface) -> Traffic,
) {
    let name = |unit: &str| format!("container_network_{direction}_{unit}_total");
    page.counter(&name("bytes"), "Data in this direction.").each(series, |it| Some(of(it).bytes));
    page.counter(&name("packets"), "Packets in this direction.").each(series, |it| Some(of(it).packets));
    page.counter(&name("packets_dropped"), "Packets that were dropped.").each(series, |it| Some(of(it).dropped));
    page.counter(&name("errors"), "Errors in this direction.").each(series, |it| Some(of(it).errors));
}

fn machine(page: &mut Exposition, pages: &KubeletPages, node: &NodeStats, of_machine: &SeriesLabels) {
    let dir = pages.host.paths.pods_data();
    if let (Some(disk), Ok(stat)) = (FileSystem::of(&dir), nix::sys::stat::stat(&dir)) {
        let device = of_machine.and(&[("device", &device_path(libc::major(stat.st_dev), libc::minor(stat.st_dev)))]);
        page.gauge("container_fs_limit_bytes", "The size of the pods' disk.").sample(&device, disk.capacity_bytes);
        page.gauge("container_fs_usage_bytes", "The use of the pods' disk.").sample(&device, disk.used_bytes);
    }

    let info = &pages.host.node.machine.info;
    let ids =
        labels(&[("boot_id", &info.boot_id), ("machine_id", &info.machine_id), ("system_uuid", &info.system_uuid)]);
    page.gauge("machine_cpu_cores", "The machine's logical processors.").sample(&ids, node.processors);
    page.gauge("machine_memory_bytes", "The machine's memory.").sample(&ids, node.memory_bytes);
    page.gauge("machine_swap_bytes", "The machine's swap space.").sample(&ids, node.swap_bytes);
}
