//! The `footprint` benchmark: memory and CPU time of idle daemons and pods, compared with podman.

use std::time::Duration;

use minipod_client::{DeleteOptions, Query};
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::Cluster;
use minipod_tests::kernel::{self, Process};
use minipod_tests::podman::Podman;

use crate::pods::{measured_pod, one_node, run_concurrently, start_one};
use crate::{TICKS_PER_S, print_measurement};

/// Number of pods that run while the footprint is measured.
const IDLE_PODS: usize = 20;
/// The time over which `footprint` measures idle daemons. Some of their work runs only once a minute.
const LONG_IDLE_PERIOD: Duration = Duration::from_secs(120);
/// Number of datastore writes (revisions) after which `footprint` measures the API server's memory a second time.
const CHURN: i64 = 20_000;

pub async fn run() {
    let mut cluster = one_node().await;
    let mut uids = Vec::new();
    for index in 0..IDLE_PODS {
        let name = format!("rest-{index}");
        start_one(&cluster, &name).await;
        uids.push(cluster.pod(&name).await.expect("it is there").uid().to_owned());
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let daemons = ["apiserver", "scheduler-0", "node"].map(|name| cluster.local.daemon(name).expect("it runs").pid());
    for (key, pid) in ["apiserver_rss_mb", "scheduler_rss_mb", "nodeagent_rss_mb"].iter().zip(daemons) {
        print_measurement(key, kernel::rss_kb(pid).expect("it lives") as f64 / 1024.0);
    }
    let minipod_kb: f64 = uids.iter().map(|uid| overhead_kb(uid)).sum();
    print_measurement("per_pod_pss_kb", minipod_kb / IDLE_PODS as f64);
    measure_idle(&daemons).await;
    churn(&cluster).await;
    // The API server returns unused memory to the kernel once a minute.
    tokio::time::sleep(Duration::from_secs(65)).await;
    print_measurement("apiserver_after_churn_mb", kernel::rss_kb(daemons[0]).expect("it lives") as f64 / 1024.0);

    let podman = Podman::prepare();
    podman.start_pod("footprint");
    let conmons = kernel::processes_with_argument("/usr/bin/conmon").into_iter();
    let pauses = kernel::processes_with_argument("/catatonit -P").into_iter();
    let podman_kb: u64 = conmons.chain(pauses).filter_map(|process| kernel::pss_kb(process.pid)).sum();
    print_measurement("podman_per_pod_pss_kb", podman_kb as f64);
    podman.remove_pod("footprint");
    podman.clean_up();
    cluster.local.stop().expect("taken down");
}

/// Measures the CPU time and the disk writes of idle daemons.
async fn measure_idle(daemons: &[u32]) {
    let sum = |counter: fn(u32) -> Option<u64>| daemons.iter().map(|pid| counter(*pid).expect("it lives")).sum::<u64>();
    // The pods' startup events reach the datastore with a short delay.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let ticks_before = sum(kernel::cpu_ticks);
    let bytes_before = sum(kernel::written_bytes);
    tokio::time::sleep(LONG_IDLE_PERIOD).await;
    let per_s = |count: u64| count as f64 / LONG_IDLE_PERIOD.as_secs_f64();
    print_measurement("idle_cpu_pct", per_s(sum(kernel::cpu_ticks) - ticks_before) / TICKS_PER_S * 100.0);
    print_measurement(
        "idle_written_mb_per_day",
        per_s(sum(kernel::written_bytes) - bytes_before) * 86_400.0 / f64::from(1 << 20),
    );
}

/// Creates and deletes pods until the datastore has [`CHURN`] more revisions. The pods match no node, so none of them
/// runs.
async fn churn(cluster: &Cluster) {
    let client = cluster.client().clone();
    let revision = async || client.list::<Pod>(&Query::namespace("default")).await.expect("listed").revision;
    let end = revision().await + CHURN;
    while revision().await < end {
        let one = |index: usize| {
            let client = client.clone();
            async move {
                let mut pod = measured_pod(&format!("churn-{index}"));
                pod.spec_mut().node_selector.insert("minipod.dev/node".into(), "none".into());
                client.create(pod).await.expect("created");
                let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
                client.delete::<Pod>("default", &format!("churn-{index}"), &now).await.expect("deleted");
            }
        };
        run_concurrently((0..500).map(one)).await;
    }
}

/// The memory of a pod's supervisor and infra container, as PSS in kB. The pod's own containers do not count.
fn overhead_kb(uid: &str) -> f64 {
    let of_pod = |process: &Process| process.command.contains("minipod-podshim") || process.command == "pause";
    let mut processes = kernel::processes_with_argument(uid);
    processes.extend(kernel::processes_in_cgroup(uid));
    processes.sort_by_key(|process| process.pid);
    processes.dedup_by_key(|process| process.pid);
    let pss = processes.iter().filter(|process| of_pod(process)).filter_map(|process| kernel::pss_kb(process.pid));
    pss.sum::<u64>() as f64
}
