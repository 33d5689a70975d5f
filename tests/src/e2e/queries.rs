//! Measures requests under load. While the scheduler binds pods, several clients call `Explain` in a tight loop for a
//! pod that fits on none of thousands of nodes. Then pods are evicted under a disruption budget that covers thousands
//! of pods.
//!
//! `Explain` asks the scheduler why a pod is not bound. The response has an entry for every node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use minictl_machine::local::Store;
use minipod_client::{Client, EvictOptions, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{Pod, Time};
use tokio::task::JoinSet;

use super::load;
use super::measure::{Measurements, PROGRESS_TIMEOUT, SCHEDULER};
use super::pod_tracker::{PodTracker, percentile};
use super::workload::{PodShape, TOGETHER, Workload};
use crate::plane::{ControlPlane, Port};

/// The name for `--workload`.
pub const NAME: &str = "questions";
/// Number of clients that call `Explain`. Each client calls again as soon as it has a response.
const ASKERS: usize = 4;
/// Number of pods that are evicted, one after the other.
const EVICTED: usize = 200;
/// Number of tasks that write pod statuses concurrently.
const WRITERS: usize = 64;

/// A budget that covers all pods and allows every eviction. The API server must still count the pods at each eviction.
const BUDGET: &str = "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: all, namespace: default}\n\
                      spec: {maxUnavailable: 100%, selector: {matchLabels: {color: none}}}\n";

/// Measures with 5,000 nodes, 10,000 pods that are bound during the `Explain` calls, and 5,000 ready pods under a
/// budget. All numbers are divided by `divisor`.
///
/// # Errors
/// When a process does not start, the API server refuses a request, or a response is wrong.
pub async fn run(store: Store, port: Port, dir: &Path, divisor: usize) -> Result<Measurements, String> {
    let init = (PodShape::TooLarge, 1);
    let measured = (PodShape::Default, 10_000 / divisor);
    let nodes = 5_000 / divisor;
    let workload = Workload { name: NAME, nodes, zones: &["zone1"], init, measured, together: TOGETHER, churn: false };
    let plane = ControlPlane::start(store, port, dir)?;
    let client = plane.admin().client()?;
    let large = Arc::new(PodTracker::new("large", 1));
    let tracker = Arc::new(PodTracker::new("pod", workload.measured.1));
    let _nodes = load::join(plane.admin(), &workload, &[Arc::clone(&tracker)]).await?;
    load::create(plane.admin(), &large, workload.init.0, SCHEDULER, 1).await?;

    let done = Arc::new(AtomicBool::new(false));
    let mut askers = JoinSet::new();
    for _ in 0..ASKERS {
        askers.spawn(ask(client.clone(), workload.nodes, Arc::clone(&done)));
    }
    load::create(plane.admin(), &tracker, workload.measured.0, SCHEDULER, workload.together).await?;
    let seen = tracker.wait_for_all_pods(PROGRESS_TIMEOUT).await;
    done.store(true, Ordering::Release);
    let mut explain_ms = Vec::new();
    while let Some(answers) = askers.join_next().await {
        explain_ms.extend(answers.map_err(|error| error.to_string())??);
    }
    seen?;
    explain_ms.sort_by(f64::total_cmp);
    let stalls = plane.scheduler_count("minipod_scheduler_loop_stall_seconds_count")?;

    let evict_ms = evictions(&client, divisor).await?;
    let bound = tracker.latencies_ms();
    let measurements = [
        ("pods_s", tracker.pods() as f64 / tracker.span_s()),
        ("pods_p99_ms", percentile(&bound, 99)),
        ("explains", explain_ms.len() as f64),
        ("explain_p50_ms", percentile(&explain_ms, 50)),
        ("explain_p99_ms", percentile(&explain_ms, 99)),
        ("loop_stalls", stalls),
        ("evict_p50_ms", percentile(&evict_ms, 50)),
        ("evict_p99_ms", percentile(&evict_ms, 99)),
    ];
    Ok(measurements.map(|(key, value)| (format!("{NAME}_{key}"), value)).to_vec())
}

/// Calls `Explain` for the large pod until `done` is set. Returns the milliseconds that each call took.
async fn ask(client: Client, nodes: usize, done: Arc<AtomicBool>) -> Result<Vec<f64>, String> {
    let mut durations_ms = Vec::new();
    while !done.load(Ordering::Acquire) {
        let start = Instant::now();
        match client.explain("default", "large-0").await {
            Ok(response) if response.nodes.len() == nodes => durations_ms.push(start.elapsed().as_secs_f64() * 1e3),
            Ok(response) => {
                return Err(format!("{} of {nodes} nodes are explained: {}", response.nodes.len(), response.state));
            }
            // The scheduler does not know the pod yet.
            Err(error) if error.is_not_found() || error.is_transient() => {
                tokio::time::sleep(Duration::from_millis(10)).await
            }
            Err(error) => return Err(format!("explain: {error}")),
        }
    }

    Ok(durations_ms)
}

/// Marks many pods as ready, then evicts some of them. Returns the milliseconds that each eviction took, sorted.
async fn evictions(client: &Client, divisor: usize) -> Result<Vec<f64>, String> {
    load::apply(client, BUDGET).await?;
    let pods = client.list::<Pod>(&Query::namespace("default")).await.map_err(|error| error.to_string())?.items;
    let bound = pods.into_iter().filter(|pod| pod.node_name().is_some());
    let bound: Vec<Pod> = bound.take(5_000 / divisor).collect();
    let names: Vec<String> = bound.iter().map(|pod| pod.name().to_owned()).take((EVICTED / divisor).max(10)).collect();
    let mut writers = JoinSet::new();

    for some in bound.chunks(bound.len().div_ceil(WRITERS).max(1)) {
        let some = some.to_vec();
        let client = client.clone();
        writers.spawn(async move {
            for mut pod in some {
                pod.meta_mut().resource_version.clear();
                pod.status_mut().phase = "Running".to_owned();
                pod.status_mut().set_condition("Ready", "True", "", "", Time::default());
                client.update_status(pod).await.map_err(|error| error.to_string())?;
            }
            Ok::<(), String>(())
        });
    }

    while let Some(written) = writers.join_next().await {
        written.map_err(|error| error.to_string())??;
    }

    let mut durations_ms = Vec::new();
    for name in names {
        let start = Instant::now();
        client
            .evict("default", &name, &EvictOptions::default())
            .await
            .map_err(|error| format!("evict {name}: {error}"))?;
        durations_ms.push(start.elapsed().as_secs_f64() * 1e3);
    }

    durations_ms.sort_by(f64::total_cmp);
    Ok(durations_ms)
}
