//! The `kubernetes-api` benchmark: sends the same HTTP requests to the minipod and Kubernetes control planes. The nodes
//! exist only as API objects, so a pod counts as done once it is bound.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use minictl_machine::local::Store;
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use serde_json::{Value as Json, json};

use super::{millis, print_measurement};

const NODES: usize = 5_000;
const PODS: usize = 11_000;
/// Number of concurrent requests.
const AT_ONCE: usize = 128;
/// How long a control plane needs to become idle after startup.
const SETTLE: Duration = Duration::from_secs(15);
/// Number of connections with watches, and of watches on each.
const WATCH_CONNECTIONS: usize = 10;
const WATCHES_PER_CONNECTION: usize = 100;
const POD_PATH: &str = "/api/v1/namespaces/default/pods";

/// Measures both control planes, one after the other.
pub async fn run() -> Result<(), String> {
    measure("", ControlPlane::start(Store::Embedded, Port::Secure, Path::new("."))?).await?;
    let (mut peer, _) = ControlPlane::start_kubernetes(Path::new("."), &[]).await?;
    peer.start_client("kube-scheduler", &[])?;
    peer.start_client("kube-controller-manager", &[])?;
    measure("peer_", peer).await
}

async fn measure(prefix: &str, mut plane: ControlPlane) -> Result<(), String> {
    let rest = RestClient::to(plane.admin())?;
    let report = |key: &str, value| print_measurement(&format!("{prefix}{key}"), value);
    rest.until_ready().await;
    tokio::time::sleep(SETTLE).await;
    report("idle_mb", plane.pss_mb());
    report("idle_anonymous_mb", plane.anonymous_mb());
    // The controllers would consider nodes without agents lost.
    plane.end("kube-controller-manager");
    create_all(&rest, "/api/v1/nodes", NODES, node).await?;

    let servers_cpu =
        || plane.cpu_seconds().iter().filter(|(name, _)| *name != "load").map(|(_, seconds)| seconds).sum::<f64>();
    let start = Instant::now();
    let cpu_before = servers_cpu();
    let all_bound = tokio::time::timeout(Duration::from_secs(900), until_bound(&rest, POD_PATH, PODS));
    let (created, bound) = tokio::join!(create_all(&rest, POD_PATH, PODS, pod), all_bound);
    created.and(bound.map_err(|_| "not all pods were bound within 15 minutes")?)?;
    report("pods_s", PODS as f64 / start.elapsed().as_secs_f64());
    report("cpu_us_per_pod", (servers_cpu() - cpu_before) * 1e6 / PODS as f64);
    report("loaded_mb", plane.resident_mb());
    report("loaded_anonymous_mb", plane.anonymous_mb());

    let start = Instant::now();
    let mut kubectl = Command::new(ControlPlane::kubernetes_binary("kubectl")?);
    kubectl
        .args(["get", "pods", "-A", "--cache-dir=", "--kubeconfig"])
        .arg(plane.admin_kubeconfig())
        .stderr(Stdio::inherit());
    let lines = kubectl
        .output()
        .map_err(|error| format!("start kubectl: {error}"))?
        .stdout
        .split(|byte| *byte == b'\n')
        .count();
    if lines <= PODS {
        return Err(format!("kubectl has printed {lines} lines for {PODS} pods"));
    }
    report("kubectl_get_ms", millis(start.elapsed()));

    let watched = with_watchers(&plane, &rest).await?;
    report("watched_mb", watched.resident_mb);
    report("watched_anonymous_mb", watched.anonymous_mb);
    Ok(())
}

pub fn node(number: usize) -> Json {
    let node_resources = json!({"cpu": "8", "memory": "32Gi", "pods": "110"});
    let status = json!({"capacity": node_resources, "allocatable": node_resources, "conditions": [{"type": "Ready", "status": "True"}]});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("node-{number}")}, "status": status})
}

fn pod(number: usize) -> Json {
    let container = json!({"name": "app", "image": "minipod.local/busybox", "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}}});
    let metadata = json!({"name": format!("pod-{number}"), "labels": {"app": "load"}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
}

pub async fn create_all(rest: &RestClient, path: &str, count: usize, object: fn(usize) -> Json) -> Result<(), String> {
    let create = async |number| match rest.send("POST", path, JSON, object(number).to_string()).await? {
        (201, _) => Ok(()),
        other => Err(format!("POST {path}: {other:?}")),
    };
    stream::iter(0..count).map(create).buffer_unordered(AT_ONCE).try_collect().await
}

/// Watches until `count` pods are bound. Restarts the watch if necessary, since a server may close it on a slow client.
pub async fn until_bound(rest: &RestClient, pods: &str, count: usize) -> Result<(), String> {
    loop {
        let path = format!("{pods}?watch=1&fieldSelector=spec.nodeName!=");
        let mut events = rest.open("GET", &path, JSON, String::new()).await?.into_body();
        let mut seen = 0;
        while let Some(Ok(frame)) = events.frame().await {
            seen += frame.data_ref().map_or(0, |data| data.iter().filter(|byte| **byte == b'\n').count());
            if seen >= count {
                return Ok(());
            }
        }
    }
}

struct Memory {
    resident_mb: f64,
    anonymous_mb: f64,
}

/// Measures memory use during pod creation, while many clients watch all pods without reading any events.
async fn with_watchers(plane: &ControlPlane, rest: &RestClient) -> Result<Memory, String> {
    let (_, list) = rest.send("GET", &format!("{POD_PATH}?limit=1"), JSON, String::new()).await?;
    let list: Json = serde_json::from_slice(&list).map_err(|error| format!("the list of pods: {error}"))?;
    let path = format!(
        "{POD_PATH}?watch=1&resourceVersion={}",
        list["metadata"]["resourceVersion"].as_str().unwrap_or_default()
    );

    let mut watches = Vec::new();
    for _ in 0..WATCH_CONNECTIONS {
        let connection = RestClient::to(plane.admin())?;
        for _ in 0..WATCHES_PER_CONNECTION {
            watches.push(connection.open("GET", &path, JSON, String::new()).await?);
        }
    }

    create_all(rest, POD_PATH, 200, |number| pod(PODS + number)).await?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    Ok(Memory { resident_mb: plane.resident_mb(), anonymous_mb: plane.anonymous_mb() })
}
