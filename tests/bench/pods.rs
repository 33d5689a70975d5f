//! The clusters and pods that several benchmarks use.

use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{ChangeKind, DeleteOptions, Query};
use minipod_proto::v1::{Document, Pod};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, bin_dir, pod};
use serde_json::{Value as Json, json};

/// The delay before each measured start, see [`settle`].
const SETTLE: Duration = Duration::from_millis(500);

pub async fn one_node() -> Cluster {
    let node =
        NodeOptions { name: "node".into(), allocatable: "cpu=64,memory=64Gi,pods=1100".into(), ..Default::default() };
    Cluster::start_with(Options::new(bin_dir(), vec![node])).await
}

/// A cluster whose one node has capacity and addresses for a thousand pods.
pub async fn dense_node() -> Cluster {
    let node =
        NodeOptions { name: "node".into(), allocatable: "cpu=64,memory=64Gi,pods=1100".into(), ..Default::default() };
    let mut options = Options::new(bin_dir(), vec![node]);
    options.apiserver_flags.push("--node-cidr-mask-size=21".to_owned());
    Cluster::start_with(options).await
}

/// A pod with one init container and two containers. The node already has the image.
pub fn measured_pod(name: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 0
  initContainers:
  - {{name: init, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: ['true']}}
  containers:
  - {{name: one, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, infinity]}}
  - {{name: two, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, infinity]}}
"
    ))
}

/// Times from the API server's response to the create request until a watcher sees the pod bound and running.
pub struct Start {
    pub bound: Duration,
    pub running: Duration,
}

pub async fn start_one(cluster: &Cluster, name: &str) -> Start {
    start_pod(cluster, measured_pod(name)).await
}

pub async fn start_pod(cluster: &Cluster, pod: Pod) -> Start {
    let client = cluster.client();
    let name = pod.name().to_owned();
    let created = client.create(pod).await.unwrap_or_else(|error| panic!("create {name}: {error}"));
    let acknowledged = Instant::now();
    let revision = created.meta().resource_version.parse().expect("a revision is a number");
    let query = Query::namespace("default").with_fields(format!("metadata.name={name}"));
    let mut watch = client.watch::<Pod>(&query, revision).await.expect("watch");
    let mut bound = None;

    loop {
        let change = watch.next().await.expect("the watch lives").expect("the watch goes on");
        let (ChangeKind::Added(pod) | ChangeKind::Modified(pod)) = change.kind else { continue };
        if pod.node_name().is_some() {
            bound.get_or_insert_with(|| acknowledged.elapsed());
        }
        if pod.status().phase == "Running" && pod.condition_true("Ready") {
            let running = acknowledged.elapsed();
            return Start { bound: bound.unwrap_or(running), running };
        }
    }
}

/// Waits while the kernel finishes removing the previous pod in the background, mainly its network namespace. This work
/// must not slow down the next measured start.
pub async fn settle() {
    tokio::time::sleep(SETTLE).await;
}

pub async fn delete(cluster: &Cluster, name: &str) {
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    let deleted = cluster.client().delete::<Pod>("default", name, &now).await;
    deleted.unwrap_or_else(|error| panic!("delete {name}: {error}"));
}

/// Creates a NetworkPolicy for the pods with these labels. It admits only the pods of their namespace.
pub async fn create_policy(cluster: &Cluster, name: &str, labels: &Json) {
    let policy = Document::from_json(json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"podSelector": {"matchLabels": labels}, "ingress": [{"from": [{"podSelector": {}}]}]},
    }));
    cluster.client().create_object(policy.expect("a policy").into(), false).await.expect("create the policy");
}

pub async fn delete_policy(cluster: &Cluster, name: &str) {
    let options = DeleteOptions::default();
    cluster.client().delete_object(Kind::NetworkPolicy, "default", name, &options).await.expect("delete the policy");
}

/// Runs all jobs, at most sixteen at a time.
pub async fn run_concurrently<T: Send + 'static>(
    jobs: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
) -> Vec<T> {
    let mut running = tokio::task::JoinSet::new();
    let mut done = Vec::new();
    for job in jobs {
        if running.len() >= 16 {
            done.extend(running.join_next().await.and_then(Result::ok));
        }
        running.spawn(job);
    }

    while let Some(one) = running.join_next().await {
        done.extend(one.ok());
    }
    done
}
