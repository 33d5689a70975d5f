//! Renders the kubelet endpoint ("page") `/metrics/resource`. metrics-server reads it, and computes rates from the
//! sample timestamps.

use std::time::Duration;

use minipod_component_base::exposition::{Exposition, SeriesLabels, TimedSample, labels};
use minipod_proto::Resource;

use crate::stats::node::NodeStats;
use crate::stats::pods::{CgroupStats, PodStats};

pub(super) fn page(node: &NodeStats, pods: &[PodStats]) -> String {
    let mut of_pods = Vec::new();
    let mut of_containers = Vec::new();
    for pod in pods {
        let names = [("namespace", pod.pod.namespace()), ("pod", pod.pod.name())];
        of_pods.push((labels(&names), &pod.cgroup));
        for container in pod.containers.iter().filter(|container| !container.is_outgoing) {
            of_containers.push((labels(&[("container", &container.name)]).and(&names), &container.cgroup));
        }
    }

    let of_node = CgroupStats { wall_ms: node.wall_ms, usage: node.usage, ..CgroupStats::default() };
    let mut page = Exposition::default();
    usage(&mut page, "node", &[(SeriesLabels::default(), &of_node)]);
    usage(&mut page, "pod", &of_pods);
    usage(&mut page, "container", &of_containers);
    page.gauge("container_start_time_seconds", "The time of the start, since 1970.")
        .each(&of_containers, |it| Some(TimedSample(Duration::from_millis(it.started_wall_ms), it.wall_ms)));
    page.finish()
}

fn usage(page: &mut Exposition, level: &str, series: &[(SeriesLabels, &CgroupStats)]) {
    page.counter(&format!("{level}_cpu_usage_seconds_total"), "CPU time.")
        .each(series, |it| Some(TimedSample(it.usage.cpu, it.wall_ms)));
    page.gauge(&format!("{level}_memory_working_set_bytes"), "Memory that the kernel cannot free at once.")
        .each(series, |it| Some(TimedSample(it.usage.memory.working_set_bytes, it.wall_ms)));
    page.gauge(&format!("{level}_swap_usage_bytes"), "Memory that is swapped out.")
        .each(series, |it| Some(TimedSample(it.usage.memory.swap_bytes, it.wall_ms)));
}
