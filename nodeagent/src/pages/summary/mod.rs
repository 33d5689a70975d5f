//! Renders the kubelet endpoint ("page") `/stats/summary`.

mod storage;
mod types;

use std::sync::PoisonError;
use std::time::Duration;

use minipod_proto::Resource;

use super::KubeletPages;
use super::cpu_rates::{CpuRates, MIN_WINDOW};
use crate::api::time;
use crate::clock::{boot_ms, wall_ms};
use crate::node::capacity::NodeCgroup;
use crate::node::kernel_tables::Interface;
use crate::stats::cgroup::Reader;
use crate::stats::node::{Interfaces, NodeStats, POD_INTERFACE};
use crate::stats::pods::{self, CgroupStats, PodStats};

/// One measurement of all cgroups.
struct Measured {
    node: CgroupStats,
    all_pods: Option<CgroupStats>,
    pods: Vec<PodStats>,
}

impl Measured {
    fn now(pages: &KubeletPages, reader: &mut Reader) -> Measured {
        let node = NodeStats::now();
        let mut pods = pods::measure(&pages.host.states, reader);
        for pod in &mut pods {
            pod.containers.retain(|container| !container.is_outgoing);
        }
        let all_pods = reader.usage(".").map(|usage| node.outer_cgroup(".", usage, None));
        Measured { node: node.outer_cgroup("/", node.usage, Some(node.memory_bytes)), all_pods, pods }
    }

    fn update(&self, rates: &mut CpuRates) -> bool {
        let containers = self.pods.iter().flat_map(|pod| &pod.containers).map(|container| &container.cgroup);
        let all = containers.chain(self.pods.iter().map(|pod| &pod.cgroup)).chain(&self.all_pods).chain([&self.node]);
        rates.update(Duration::from_millis(boot_ms()), all.map(|it| (it.path.clone(), it.usage.cpu)).collect())
    }
}

pub(super) fn page(pages: &KubeletPages, reader: &mut Reader, only_cpu_and_memory: bool) -> serde_json::Result<String> {
    let mut rates = pages.cpu_rates.lock().unwrap_or_else(PoisonError::into_inner);
    let mut measured = Measured::now(pages, reader);
    if !measured.update(&mut rates) {
        std::thread::sleep(MIN_WINDOW);
        measured = Measured::now(pages, reader);
        measured.update(&mut rates);
    }

    let mut summary = cpu_and_memory(&pages.host.node.name, &measured, &rates);
    drop(rates);
    if !only_cpu_and_memory {
        let interfaces = Interfaces::now();
        summary.node.network = network(interfaces.of_node());
        for (shown, pod) in summary.pods.iter_mut().zip(&measured.pods) {
            shown.network = network(interfaces.of_pod(&pod.uid).map(|interface| (POD_INTERFACE, interface)));
        }
        let tasks = NodeCgroup::detect().tasks();
        summary.node.rlimit =
            tasks.map(|tasks| types::Rlimit { time: time(wall_ms()), maxpid: tasks.capacity, curproc: tasks.used() });
        storage::add(&mut summary, pages, &measured.pods);
    }

    serde_json::to_string(&summary)
}

fn cpu_and_memory(node_name: &str, measured: &Measured, rates: &CpuRates) -> types::Summary {
    let container = |name: &str, stats: &CgroupStats| types::Container {
        name: name.to_owned(),
        cgroup: cgroup(stats, rates),
        ..types::Container::default()
    };
    let pod = |stats: &PodStats| types::Pod {
        pod_ref: types::PodReference {
            name: stats.pod.name().to_owned(),
            namespace: stats.pod.namespace().to_owned(),
            uid: stats.uid.0.clone(),
        },
        containers: stats.containers.iter().map(|it| container(&it.name, &it.cgroup)).collect(),
        cgroup: cgroup(&stats.cgroup, rates),
        ..types::Pod::default()
    };

    let node = types::Node {
        node_name: node_name.to_owned(),
        system_containers: measured.all_pods.iter().map(|stats| container("pods", stats)).collect(),
        cgroup: cgroup(&measured.node, rates),
        ..types::Node::default()
    };
    types::Summary { node, pods: measured.pods.iter().map(pod).collect() }
}

fn cgroup(stats: &CgroupStats, rates: &CpuRates) -> types::Cgroup {
    let now = time(stats.wall_ms);
    let used = stats.usage.memory;
    types::Cgroup {
        start_time: time(stats.started_wall_ms),
        cpu: types::Cpu {
            time: now,
            usage_nano_cores: rates.nano_cores(&stats.path),
            usage_core_nano_seconds: u64::try_from(stats.usage.cpu.as_nanos()).unwrap_or(u64::MAX),
        },
        memory: types::Memory {
            time: now,
            available_bytes: stats.limits.memory_limit_bytes.map(|limit| limit.saturating_sub(used.working_set_bytes)),
            usage_bytes: used.usage_bytes,
            working_set_bytes: used.working_set_bytes,
            rss_bytes: used.rss_bytes,
            page_faults: used.faults,
            major_page_faults: used.major_faults,
        },
        swap: types::Swap { time: now, swap_usage_bytes: used.swap_bytes },
    }
}

/// The default interface is the first one with the name of an Ethernet card, such as `eth0` or `enp1s0`, if there is
/// one.
fn network<'a>(all: impl IntoIterator<Item = (&'a str, Interface)>) -> Option<types::Network> {
    let shown = all.into_iter().map(|(name, Interface { receive, transmit })| types::Interface {
        name: name.to_owned(),
        rx_bytes: receive.bytes,
        rx_errors: receive.errors,
        tx_bytes: transmit.bytes,
        tx_errors: transmit.errors,
    });
    let interfaces: Vec<types::Interface> = shown.collect();
    let ethernet = interfaces.iter().find(|it| it.name.starts_with("eth") || it.name.starts_with("en"));
    let default = ethernet.or(interfaces.first())?.clone();
    Some(types::Network { time: time(wall_ms()), default, interfaces })
}
