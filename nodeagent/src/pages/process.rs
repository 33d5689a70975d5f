//! Renders the metrics about the agent's own process, for the kubelet endpoint ("page") `/metrics`.

use std::path::Path;
use std::time::Duration;

use minipod_component_base::exposition::{Exposition, labels};
use nix::sys::resource::{Resource, getrlimit};
use nix::time::{ClockId, clock_gettime};

use super::KubeletPages;
use crate::node::kernel_tables::numbers;
use crate::warnings::client_certificate;

pub(super) fn add(page: &mut Exposition, pages: &KubeletPages) {
    let info = &pages.host.node.machine.info;
    let build = labels(&[
        ("git_version", &info.kubelet_version),
        ("major", "1"),
        ("minor", &minipod_proto::api_level::MINOR.to_string()),
        ("platform", &format!("{}/{}", info.operating_system, info.architecture)),
    ]);
    page.gauge("kubernetes_build_info", "The agent's version, in the labels.").sample(&build, 1_u64);
    if let Some(left) = remaining_certificate_lifetime(&pages.kubeconfig_path) {
        page.gauge(
            "kubelet_certificate_manager_client_ttl_seconds",
            "Time until the node's client certificate expires.",
        )
        .only(left);
    }

    page.gauge("process_start_time_seconds", "The time of the agent's start, since 1970.")
        .only(Duration::from_millis(pages.started_wall_ms));
    if let Ok(time) = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID) {
        page.counter("process_cpu_seconds_total", "The agent's CPU time.").only(Duration::from(time));
    }

    if let Ok(status) = std::fs::read_to_string("/proc/self/status") {
        let [resident_kib, virtual_kib] = numbers(&status, ["VmRSS:", "VmSize:"]);
        page.gauge("process_resident_memory_bytes", "The agent's memory.").only(resident_kib << 10);
        page.gauge("process_virtual_memory_bytes", "The agent's address space.").only(virtual_kib << 10);
    }

    if let (Ok(open), Ok((limit, _))) = (std::fs::read_dir("/proc/self/fd"), getrlimit(Resource::RLIMIT_NOFILE)) {
        page.gauge("process_open_fds", "The agent's open files.").only(open.count() as u64);
        page.gauge("process_max_fds", "The agent's limit of open files.").only(limit);
    }
}

/// The remaining lifetime of the client certificate in a kubeconfig file.
fn remaining_certificate_lifetime(path: &Path) -> Option<Duration> {
    let end = client_certificate(path)?.not_after;
    Some(end.duration_since(minipod_clock::now()).unwrap_or_default())
}
