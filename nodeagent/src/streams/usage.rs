//! Measures CPU, memory and disk usage for `minictl top`, the dashboard and the autoscaler. The agent does this only
//! on request, so measuring costs nothing at other times.

use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_proto::Resource;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{Amounts, ContainerUsage, CpuCounter, MeasureRequest, NodeDiskUsage, NodeUsage};
use tonic::Status;

use super::tunnel::{Tunnel, blocking};
use crate::manifest::Uid;
use crate::manifest::sidecars::public_name;
use crate::node::capacity::{CpuTimes, NodeCgroup, machine_memory};
use crate::node::machine::FileSystem;
use crate::pod::host::PodHost;
use crate::report::chain;

/// Reported CPU usage is averaged over this window. It spans five of the 100 ms periods in which the kernel enforces a
/// CPU limit.
const WINDOW: Duration = Duration::from_millis(500);

/// The origin of [`CpuCounter`] timestamps.
static CLOCK_START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Measures the machine and the running containers of the requested pods, and sends the result on `tunnel`, the
/// request's stream to the API server.
pub(super) async fn send(tunnel: &Tunnel, host: &PodHost, request: &MeasureRequest) -> Result<(), Status> {
    let cgroups = Cgroups::detect().map_err(|error| Status::internal(chain(&error)))?;
    let mut containers = Vec::new();
    for uid in request.pod_uids.iter().filter_map(|uid| Uid::parse(uid)) {
        let Some(state) = host.states.get(&uid) else { continue };
        for (name, run) in state.runs.iter().filter(|(_, run)| run.running) {
            let container = public_name(state.pod.spec(), name);
            if state.run_name(container, |run| run.running) != name {
                continue;
            }

            let namespace = state.pod.namespace().to_owned();
            let pod = state.pod.name().to_owned();
            let group = cgroups.pod(host.cgroup_root(), &uid.0).child(&format!("{name}.{}", run.attempt));
            let run = format!("{}.{name}.{}.{}", uid.0, run.attempt, std::process::id());
            let cpu_counter = Some(CpuCounter { run, ..CpuCounter::default() });
            containers.push((
                ContainerUsage { namespace, pod, container: container.to_owned(), used: None, cpu_counter },
                group,
            ));
        }
    }

    // A request for pods does not need the disk, so a hanging disk does not stall the autoscaler.
    let data_dir = request.pod_uids.is_empty().then(|| host.paths.pods_data());
    let usage = blocking(move || NodeUsage { disk: data_dir.as_deref().and_then(measure_disk), ..measure(containers) });
    tunnel.send(Frame::Usage(usage.await?)).await
}

/// Measures the file system that holds `dir`, or that will hold it once the first pod has created it.
fn measure_disk(dir: &Path) -> Option<NodeDiskUsage> {
    let FileSystem { capacity_bytes, available_bytes, .. } = dir.ancestors().find_map(FileSystem::of)?;
    Some(NodeDiskUsage { capacity_bytes, available_bytes })
}

fn measure(containers: Vec<(ContainerUsage, CgroupHandle)>) -> NodeUsage {
    let node = NodeCgroup::detect();
    let machine_before = CpuTimes::now();
    let node_before_us = node.limited_cpu_used_us();
    let began = Instant::now();
    let before: Vec<_> = containers.iter().map(|(_, group)| (group.cpu_used_us(), Instant::now())).collect();
    std::thread::sleep(WINDOW);
    let measured = containers.into_iter().zip(before).filter_map(|((container, group), (used_before_us, then))| {
        // A container that has exited meanwhile has no cgroup any more.
        let used_micros = group.cpu_used_us()?;
        let clock_micros = u64::try_from(CLOCK_START.elapsed().as_micros()).ok()?;
        let used_us = used_micros.checked_sub(used_before_us?)?;
        let cpu_micros = (used_us as f64 / then.elapsed().as_secs_f64()) as u64;
        Some(ContainerUsage {
            used: Some(Amounts { cpu_micros, memory_bytes: group.working_set_bytes() }),
            cpu_counter: container.cpu_counter.map(|counter| CpuCounter { used_micros, clock_micros, ..counter }),
            ..container
        })
    });
    let containers = measured.collect();

    let cpu_micros = match node.limited_cpu_used_us().zip(node_before_us) {
        Some((now_us, before_us)) => (now_us.saturating_sub(before_us) as f64 / began.elapsed().as_secs_f64()) as u64,
        None => CpuTimes::now().micros_since(machine_before),
    };
    let memory = node.limited_memory().unwrap_or_else(machine_memory);

    NodeUsage {
        used: Some(Amounts { cpu_micros, memory_bytes: memory.used() }),
        capacity: Some(Amounts { cpu_micros: node.cpu_milli() * 1000, memory_bytes: memory.capacity }),
        containers,
        ..NodeUsage::default()
    }
}
