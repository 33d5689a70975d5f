//! Measures the steps of scheduling separately: creating pods, binding them, and sending the changes to watchers. The
//! whole process cannot be faster than its slowest step.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use minictl_machine::local::Store;
use minipod_client::{ChangeKind, Client, Query};
use minipod_proto::Resource;
use minipod_proto::v1::bind_batch_request::{Item, Mode};
use minipod_proto::v1::bind_result::Code;
use minipod_proto::v1::{BindBatchRequest, Pod};
use tokio::task::JoinSet;

use super::load;
use super::measure::{Measurements, PROGRESS_TIMEOUT};
use super::pod_tracker::PodTracker;
use super::verify;
use super::workload::{PodShape, Workload};
use crate::plane::{ControlPlane, Port};

/// The name for `--workload`.
pub const NAME: &str = "limits";
/// A scheduler name that no scheduler has, so the created pods stay unbound.
const NOBODY: &str = "nobody";
/// Number of bindings in one call. The real scheduler uses the same number.
const BATCH: usize = 256;
/// Maximum number of concurrent `BindBatch` calls.
const IN_FLIGHT: usize = 8;
/// Number of concurrent watches.
const WATCHES: usize = 10;

/// Measures with 5,000 nodes and 10,000 pods, both divided by `divisor`.
///
/// # Errors
/// When a process does not start, the API server refuses a request, or the final check fails.
pub async fn run(store: Store, port: Port, dir: &Path, divisor: usize) -> Result<Measurements, String> {
    let shape = (PodShape::Default, 10_000);
    let workload = Workload {
        name: NAME,
        nodes: 5_000,
        zones: &["zone1"],
        init: shape,
        measured: shape,
        together: 1,
        churn: false,
    };
    let workload = workload.divided(divisor);
    let plane = ControlPlane::start(store, port, dir)?;
    let client = plane.admin().client()?;
    let tracker = Arc::new(PodTracker::new("pod", workload.measured.1));
    let _nodes = load::join(plane.admin(), &workload, &[Arc::clone(&tracker)]).await?;
    let pods = tracker.pods() as f64;

    let listed = client.list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?;
    let start = Instant::now();
    load::create(plane.admin(), &tracker, PodShape::Default, NOBODY, 1).await?;
    let creates = pods / start.elapsed().as_secs_f64();

    let start = Instant::now();
    let events = watch_all(&client, listed.revision, tracker.pods()).await?;
    let fan_out = events as f64 / start.elapsed().as_secs_f64();

    let items = items(&client, workload.nodes).await?;
    let start = Instant::now();
    bind(&client, items).await?;
    let binds = pods / start.elapsed().as_secs_f64();
    tracker.wait_for_all_pods(PROGRESS_TIMEOUT).await?;
    let shown = pods / start.elapsed().as_secs_f64();
    verify::check(&client, &[&tracker]).await?;
    let measurement = |key: &str, value| (format!("{NAME}_{key}"), value);
    Ok(vec![
        measurement("creates_s", creates),
        measurement("binds_s", binds),
        measurement("binds_seen_by_nodes_s", shown),
        measurement("fanout_events_s", fan_out),
    ])
}

/// Opens several watches of all pods, each starting at `revision`, which is before the first pod was created. Returns
/// the number of events that they received in total.
async fn watch_all(client: &Client, revision: i64, pods: usize) -> Result<usize, String> {
    let mut watches = JoinSet::new();
    for _ in 0..WATCHES {
        let client = client.clone();
        watches.spawn(async move {
            let mut watch = client.watch::<Pod>(&Query::all(), revision).await.map_err(|error| error.to_string())?;
            let mut seen = 0;
            while seen < pods {
                let next = tokio::time::timeout(PROGRESS_TIMEOUT, watch.next()).await;
                let next = next.map_err(|_| format!("a watch stands still after {seen} of {pods} events"))?;
                let change = next.map_err(|error| error.to_string())?.ok_or("a watch has ended")?;
                seen += usize::from(!matches!(change.kind, ChangeKind::Bookmark));
            }
            Ok::<usize, String>(pods)
        });
    }

    let mut events = 0;
    while let Some(watched) = watches.join_next().await {
        events += watched.map_err(|error| error.to_string())??;
    }
    Ok(events)
}

/// Builds a binding for every pod and distributes the pods evenly over the nodes.
async fn items(client: &Client, nodes: usize) -> Result<Vec<Item>, String> {
    let pods = client.list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?.items;
    let item = |(index, pod): (usize, &Pod)| Item {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        revision: 0,
        node: load::node_name(index % nodes),
    };
    Ok(pods.iter().enumerate().map(item).collect())
}

async fn bind(client: &Client, items: Vec<Item>) -> Result<(), String> {
    let mut calls = JoinSet::new();
    for batch in items.chunks(BATCH) {
        if calls.len() >= IN_FLIGHT
            && let Some(done) = calls.join_next().await
        {
            done.map_err(|error| error.to_string())??;
        }

        let request = BindBatchRequest { items: batch.to_vec(), mode: Mode::Each.into(), scheduler: NOBODY.to_owned() };
        let client = client.clone();
        calls.spawn(async move {
            let response = client.bind_batch(request).await.map_err(|error| error.to_string())?;
            match response.results.iter().find(|result| result.code() != Code::Bound) {
                None => Ok(()),
                Some(refused) => Err(format!("a binding is refused: {refused:?}")),
            }
        });
    }

    while let Some(done) = calls.join_next().await {
        done.map_err(|error| error.to_string())??;
    }
    Ok(())
}
