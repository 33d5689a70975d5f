//! Benchmarks a whole cluster on this machine: `minipod-bench NAME`, where [`Bench`] lists the names. Each result is
//! printed as a `key value` line. `cargo xtask bench NAME` builds this binary in release mode, runs it, prints a table
//! and writes a JSON file.

mod compose;
mod endurance;
mod failover;
mod gateway;
mod image_update;
mod kubernetes_api;
mod login;
mod network;
mod one_change;
mod problems;
mod scrape;
mod sidecar_release;
mod sleep;
mod up;
mod volumes;
mod whole_cluster;
mod workloads;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Parser};
use minictl_machine::local::{NodeOptions, Options, Store};
use minipod_client::{ChangeKind, DeleteOptions, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{Document, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, pod};
use minipod_tests::e2e::{limits, measure, pod_tracker, queries, workload};
use minipod_tests::kernel::{self, Process};
use minipod_tests::plane::Port;
use minipod_tests::podman::Podman;
use minipod_tests::scale;
use serde_json::json;

#[global_allocator]
static ALLOCATOR: minipod_component_base::memory::Allocator = minipod_component_base::memory::Allocator;

/// Number of pods in a block. In `podstart`, minipod and podman take turns, and each starts one block in its turn. If
/// they alternated after every pod, neither would find its code in the CPU caches, as it would on a real node.
const BLOCK: usize = 5;
/// Number of blocks that minipod and podman each start. The first block is a warm-up and is not measured.
const BLOCKS: usize = 7;
/// Number of pods that run while the footprint is measured.
const IDLE_PODS: usize = 20;
/// The time over which `density` measures the CPU use of the idle agent.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
/// The time over which `footprint` measures idle daemons. Some of their work runs only once a minute.
const LONG_IDLE_PERIOD: Duration = Duration::from_secs(120);
/// Number of datastore writes (revisions) after which `footprint` measures the API server's memory a second time.
const CHURN: i64 = 20_000;
/// Clock ticks per second in /proc: sysconf(_SC_CLK_TCK) is 100 on every Linux that we support.
const TICKS_PER_S: f64 = 100.0;

/// The benchmarks.
#[derive(Debug, Parser)]
enum Bench {
    /// Latency from pod creation to Running, compared with podman.
    Podstart,
    /// Memory and CPU time of daemons and idle pods, compared with podman.
    Footprint,
    /// A thousand pods on one node: startup and deletion rates, and idle cost.
    Density {
        /// How many pods; the node's bridge has 1,023 ports.
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1000))]
        pods: u32,
        /// Whether each pod mounts a ConfigMap and a Secret: without, with, or both in turn.
        #[arg(long, default_value = "both", value_parser = ["without", "with", "both"])]
        volumes: String,
    },
    /// A Sidecar rollout to all pods of one node, compared with recreating the pods.
    SidecarRelease {
        /// How many pods.
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=1000))]
        pods: u16,
    },
    /// The downtime of a `Recreate` update from a registry, with and without a guarded rollout.
    ImageUpdate,
    /// Exec latency, log throughput, and scraping the metrics of 250 pods.
    Access,
    /// Only the metrics of `access`.
    Scrape,
    /// Latency from pod creation until the node receives the pod, with simulated nodes.
    ScheduleE2e(Flags),
    /// One API server with thousands of simulated nodes: idle, under a stream of changes, and after a kill.
    Apiserver {
        /// How many nodes. Each gets 20 pods, and reports one change a second in the stream.
        #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u16).range(1..=15_000))]
        nodes: u16,
        /// The directory for the store's data. It must be on a disk, because the store syncs its writes.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
    },
    /// Pods through Kubernetes' HTTP API, compared with a real control plane of Kubernetes.
    KubernetesApi,
    /// One machine while idle and while it starts pods, compared with a whole Kubernetes with kubelet and containerd.
    WholeCluster(whole_cluster::Flags),
    /// The part of `whole-cluster` that runs inside the isolated machine of minipod or Kubernetes.
    #[command(hide = true)]
    WholeClusterSide {
        side: whole_cluster::Side,
        #[command(flatten)]
        load: whole_cluster::Load,
    },
    /// A Deployment compared with kube-controller-manager, the change of a Service, and DNS.
    Workloads,
    /// The part of `workloads` that runs in a node's network.
    #[command(hide = true)]
    Dns { server: std::net::Ipv4Addr },
    /// The API server's CPU time for one change, among some objects and among ten times as many.
    OneChange(one_change::Flags),
    /// Listing problems among 5,000 pods, and the idle cost of an alert target.
    Problems,
    /// The cost of TLS, of roles and of the token in each pod.
    Login,
    /// Wake-up latency of a frozen and a stopped app, and the memory cost of stopped apps.
    Sleep,
    /// Pod-to-pod throughput and latency across two nodes: routed, over VXLAN, encrypted, and over manually configured
    /// WireGuard.
    Network,
    /// From `minictl up` to the first running pod.
    Up,
    /// `compose up` of three services and an update of one, compared with Docker Compose.
    Compose(compose::Flags),
    /// Recovery time after losing the datastore leader, an API server or a node.
    Failover(failover::Flags),
    /// The gateway compared with nginx, haproxy and traefik.
    Gateway(gateway::Flags),
    /// Moves, imports and backups compared with rsync and restic, and the costs of a standby copy.
    Volumes(volumes::Flags),
    /// The bytes that idle machines write in a day, and what 10,000 short pods leave behind.
    Endurance(endurance::Flags),
}

#[derive(Debug, Args)]
struct Flags {
    /// embedded, etcd or both.
    #[arg(long, default_value = "both", value_parser = ["embedded", "etcd", "both"])]
    store: String,
    /// Workloads, separated by commas, or limits, or questions; all by default.
    #[arg(long, value_delimiter = ',')]
    workload: Vec<String>,
    /// A tenth of the nodes and pods.
    #[arg(long)]
    quick: bool,
    /// All clients use the secure port.
    #[arg(long)]
    tls: bool,
    /// The directory for the stores' data. It must be on a disk, because the stores sync their writes.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

#[tokio::main]
async fn main() -> ExitCode {
    let (name, done) = match Bench::parse() {
        Bench::Podstart => ("podstart", {
            podstart().await;
            Ok(())
        }),
        Bench::Footprint => ("footprint", {
            footprint().await;
            Ok(())
        }),
        Bench::Density { pods, volumes } => ("density", densities(pods as usize, &volumes).await),
        Bench::SidecarRelease { pods } => {
            ("sidecar-release", sidecar_release::run(pods.into()).await.map_err(|error| error.to_string()))
        }
        Bench::Apiserver { nodes, dir } => {
            let show = |measurements: measure::Measurements| {
                measurements.iter().for_each(|(key, value)| print_measurement(key, *value))
            };
            ("apiserver", scale::measure::run(nodes.into(), &dir, show).await)
        }
        Bench::KubernetesApi => ("kubernetes-api", kubernetes_api::run().await),
        Bench::WholeCluster(flags) => ("whole-cluster", whole_cluster::run(&flags).await),
        Bench::WholeClusterSide { side, load } => ("whole-cluster", whole_cluster::run_side(side, &load).await),
        Bench::Workloads => ("workloads", workloads::run().await),
        Bench::Dns { server } => ("dns", workloads::ask_dns(server).map_err(|error| error.to_string())),
        Bench::OneChange(flags) => ("one-change", one_change::run(&flags).await),
        Bench::Problems => ("problems", problems::run().await),
        Bench::Sleep => ("sleep", sleep::run().await),
        Bench::Gateway(flags) => ("gateway", gateway::run(flags)),
        Bench::Network => ("network", network::run().await.map_err(|error| error.to_string())),
        Bench::ImageUpdate => ("image-update", image_update::run().await),
        Bench::Up => ("up", up::run()),
        Bench::Compose(flags) => ("compose", compose::run(&flags).await),
        Bench::Login => ("login", login::run().await),
        Bench::Failover(flags) => ("failover", failover::run(&flags).await),
        Bench::Volumes(flags) => ("volumes", volumes::run(&flags).await),
        Bench::Endurance(flags) => ("endurance", endurance::run(&flags).await.map_err(|error| error.to_string())),
        Bench::Access => ("access", access().await),
        Bench::Scrape => ("scrape", scrape::run().await),
        Bench::ScheduleE2e(flags) => ("schedule-e2e", schedule_e2e(&flags).await),
    };
    if let Err(error) = done {
        eprintln!("minipod-bench {name}: {error}");
        return ExitCode::FAILURE;
    }

    ExitCode::SUCCESS
}

async fn access() -> Result<(), String> {
    let cluster = one_node().await;
    let measurements = minipod_tests::access::run(&cluster).await;
    cluster.local.stop().expect("taken down");
    measurements?.into_iter().for_each(|(key, value)| print_measurement(key, value));
    scrape::run().await
}

async fn schedule_e2e(flags: &Flags) -> Result<(), String> {
    let names: Vec<&str> =
        workload::ALL.iter().map(|workload| workload.name).chain([limits::NAME, queries::NAME]).collect();
    if let Some(unknown) = flags.workload.iter().find(|wanted| !names.contains(&wanted.as_str())) {
        return Err(format!("--workload: there is no {unknown:?}; there are {}", names.join(", ")));
    }

    let wanted = |name: &str| flags.workload.is_empty() || flags.workload.iter().any(|wanted| wanted == name);
    let port = if flags.tls { Port::Secure } else { Port::Plain };
    let divisor = if flags.quick { 10 } else { 1 };
    for (name, prefix, store) in [("embedded", "", Store::Embedded), ("etcd", "etcd_", Store::Etcd)] {
        if flags.store != name && flags.store != "both" {
            continue;
        }

        let show = |what: &str, measurements: Result<measure::Measurements, String>| -> Result<(), String> {
            let measurements = measurements.map_err(|error| format!("{name}: {what}: {error}"))?;
            measurements.iter().for_each(|(key, value)| print_measurement(&format!("{prefix}{key}"), *value));
            Ok(())
        };
        for workload in workload::ALL.iter().filter(|workload| wanted(workload.name)) {
            show(workload.name, measure::run(&workload.divided(divisor), store, port, &flags.dir).await)?;
        }
        if wanted(limits::NAME) {
            show(limits::NAME, limits::run(store, port, &flags.dir, divisor).await)?;
        }
        if wanted(queries::NAME) {
            show(queries::NAME, queries::run(store, port, &flags.dir, divisor).await)?;
        }
    }

    Ok(())
}

fn print_measurement(key: &str, value: f64) {
    println!("{key} {value:.2}");
}

async fn one_node() -> Cluster {
    let node =
        NodeOptions { name: "node".into(), allocatable: "cpu=64,memory=64Gi,pods=1100".into(), ..Default::default() };
    Cluster::start_with(Options::new(bin_dir(), vec![node])).await
}

// --------------------------------------------------------------------------------------------------------- podstart

/// A pod with one init container and two containers. The node already has the image.
fn measured_pod(name: &str) -> Pod {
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

/// The delay before each measured start, see [`settle`].
const SETTLE: Duration = Duration::from_millis(500);

/// Times from the API server's response to the create request until a watcher sees the pod bound and running.
struct Start {
    bound: Duration,
    running: Duration,
}

async fn start_one(cluster: &Cluster, name: &str) -> Start {
    start_pod(cluster, measured_pod(name)).await
}

async fn start_pod(cluster: &Cluster, pod: Pod) -> Start {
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
async fn settle() {
    tokio::time::sleep(SETTLE).await;
}

async fn delete(cluster: &Cluster, name: &str) {
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    let deleted = cluster.client().delete::<Pod>("default", name, &now).await;
    deleted.unwrap_or_else(|error| panic!("delete {name}: {error}"));
}

async fn podstart() {
    let cluster = one_node().await;
    let podman = Podman::prepare();
    let mut end_to_end = Vec::new();
    let mut bound = Vec::new();
    let mut node = Vec::new();
    let mut podman_ms = Vec::new();

    for block in 0..BLOCKS {
        let names: Vec<String> = (0..BLOCK).map(|pod| format!("bench-{block}-{pod}")).collect();
        for name in &names {
            settle().await;
            let start = start_one(&cluster, name).await;
            delete(&cluster, name).await;
            if block > 0 {
                end_to_end.push(millis(start.running));
                bound.push(millis(start.bound));
                node.push(millis(start.running - start.bound));
            }
        }

        for name in &names {
            settle().await;
            let podman_time = podman.start_pod(name);
            podman.remove_pod(name);
            if block > 0 {
                podman_ms.push(millis(podman_time));
            }
        }
    }

    eprintln!(
        "podman's pod is infra and two containers, without the init container (podman 4.3 may wait 20 s for its exit)"
    );
    print_measurement("pods", end_to_end.len() as f64);
    for (key, sample) in
        [("e2e", &mut end_to_end), ("bound", &mut bound), ("node", &mut node), ("podman", &mut podman_ms)]
    {
        print_measurement(&format!("{key}_p50_ms"), percentile(sample, 50));
        print_measurement(&format!("{key}_p99_ms"), percentile(sample, 99));
    }

    print_measurement("podman_to_e2e_p50_ratio", percentile(&mut podman_ms, 50) / percentile(&mut end_to_end, 50));
    podman.clean_up();
    starts_with_policies(&cluster).await;
    cluster.local.stop().expect("taken down");
}

/// Measures pod starts with a NetworkPolicy that selects other pods, then with one that selects the measured pods.
async fn starts_with_policies(cluster: &Cluster) {
    for (key, labels) in [("beside", json!({"app": "other"})), ("with", json!({}))] {
        let policy = Document::from_json(json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"namespace": "default", "name": key},
            "spec": {"podSelector": {"matchLabels": labels}, "ingress": [{"from": [{"podSelector": {}}]}]},
        }));
        cluster.client().create_object(policy.expect("a policy").into(), false).await.expect("create the policy");

        let mut times = Vec::new();
        for name in (0..BLOCK * (BLOCKS - 1)).map(|pod| format!("{key}-{pod}")) {
            settle().await;
            times.push(millis(start_one(cluster, &name).await.running));
            delete(cluster, &name).await;
        }

        print_measurement(&format!("e2e_{key}_policy_p50_ms"), percentile(&mut times, 50));
        print_measurement(&format!("e2e_{key}_policy_p99_ms"), percentile(&mut times, 99));
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn percentile(sample: &mut [f64], percent: usize) -> f64 {
    sample.sort_by(f64::total_cmp);
    pod_tracker::percentile(sample, percent)
}

// -------------------------------------------------------------------------------------------------------- footprint

async fn footprint() {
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

// ---------------------------------------------------------------------------------------------------------- density

/// A pod with one container. It has a grace period, so that its object stays until the node has terminated the pod.
/// Without a grace period, the API server would remove the object at once.
fn dense_pod(name: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {{name: app, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, infinity]}}
"
    ))
}

/// A cluster whose one node has capacity and addresses for a thousand pods.
async fn dense_node() -> Cluster {
    let node =
        NodeOptions { name: "node".into(), allocatable: "cpu=64,memory=64Gi,pods=1100".into(), ..Default::default() };
    let mut options = Options::new(bin_dir(), vec![node]);
    options.apiserver_flags.push("--node-cidr-mask-size=21".to_owned());
    Cluster::start_with(options).await
}

/// The ConfigMap and the Secret of [`pod_with_volumes`].
fn sources_of(name: &str) -> String {
    format!(
        "apiVersion: v1
kind: ConfigMap
metadata: {{name: {name}}}
data: {{colour: blue}}
---
apiVersion: v1
kind: Secret
metadata: {{name: {name}}}
stringData: {{password: secret}}
"
    )
}

/// Like [`dense_pod`], but mounts its own ConfigMap and Secret.
fn pod_with_volumes(name: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
  - {{name: settings, configMap: {{name: {name}}}}}
  - {{name: password, secret: {{secretName: {name}}}}}
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
    volumeMounts: [{{name: settings, mountPath: /settings}}, {{name: password, mountPath: /password}}]
"
    ))
}

async fn densities(pods: usize, volumes: &str) -> Result<(), String> {
    print_measurement("pods", pods as f64);
    if volumes != "with" {
        density(pods, false).await?;
    }
    if volumes != "without" {
        density(pods, true).await?;
    }
    Ok(())
}

/// Measures one kind of pod in a cluster of its own. With volumes, the result keys begin with `volumes_`.
async fn density(pods: usize, has_volumes: bool) -> Result<(), String> {
    let prefix = if has_volumes { "volumes_" } else { "" };
    let make_pod = if has_volumes { pod_with_volumes } else { dense_pod };
    let print_prefixed = |key: &str, value: f64| print_measurement(&format!("{prefix}{key}"), value);
    let mut cluster = dense_node().await;
    if has_volumes {
        for index in 0..pods {
            cluster.create_all(&sources_of(&format!("dense-{index}"))).await;
        }
    }
    let client = cluster.client().clone();
    // After this pod, the node has its image mounted and its cgroups and bridge created.
    start_one(&cluster, "warm-up").await;
    delete(&cluster, "warm-up").await;

    let began = Instant::now();
    let list = client.list::<Pod>(&Query::namespace("default")).await.map_err(|error| error.to_string())?;
    let mut watch =
        client.watch::<Pod>(&Query::namespace("default"), list.revision).await.map_err(|e| e.to_string())?;
    let creator = client.clone();
    let create = async {
        // With sixteen concurrent create requests, the pods arrive faster than the node can start them. So the
        // benchmark measures the node.
        let one = |index: usize| {
            let client = creator.clone();
            async move { client.create(make_pod(&format!("dense-{index}"))).await }
        };
        let made = run_concurrently((0..pods).map(one)).await;
        made.into_iter().collect::<Result<Vec<Pod>, _>>().map_err(|error| error.to_string())
    };
    let until_all_run = async {
        let mut running = std::collections::HashSet::new();
        while running.len() < pods {
            let change = watch.next().await.map_err(|error| error.to_string())?.ok_or("the watch has ended")?;
            let (ChangeKind::Added(pod) | ChangeKind::Modified(pod)) = change.kind else { continue };
            if pod.status().phase == "Failed" {
                return Err(format!("{} failed: {}", pod.name(), pod.status().message));
            }
            if pod.status().phase == "Running" && pod.condition_true("Ready") {
                running.insert(pod.uid().to_owned());
            }
        }
        Ok::<f64, String>(began.elapsed().as_secs_f64())
    };
    let (created, seen) = tokio::join!(create, until_all_run);
    let created = created?;
    let start_s = seen?;
    print_prefixed("start_s", start_s);
    print_prefixed("pods_per_s", pods as f64 / start_s);

    tokio::time::sleep(Duration::from_secs(5)).await;
    let uids: Vec<String> = created.iter().map(|pod| pod.uid().to_owned()).collect();
    print_prefixed("per_pod_pss_kb", supervisors_kb() / pods as f64);
    let agent = cluster.local.daemon("node").ok_or("the agent runs")?.pid();
    let ticks = || kernel::cpu_ticks(agent).unwrap_or(0);
    let before = ticks();
    tokio::time::sleep(IDLE_PERIOD).await;
    print_prefixed("agent_idle_cpu_pct", (ticks() - before) as f64 / TICKS_PER_S / IDLE_PERIOD.as_secs_f64() * 100.0);
    // The agent releases the memory used for starting pods only when it next samples the machine, so read its memory
    // after the idle period.
    print_prefixed("agent_rss_mb", kernel::rss_kb(agent).ok_or("the agent lives")? as f64 / 1024.0);
    print_prefixed("agent_anonymous_mb", kernel::anonymous_kb(agent).ok_or("the agent lives")? as f64 / 1024.0);

    let began = Instant::now();
    let with_grace = DeleteOptions { grace_seconds: None, ..DeleteOptions::default() };
    let one = |pod: &Pod| {
        let client = client.clone();
        let name = pod.name().to_owned();
        let with_grace = with_grace.clone();
        async move { client.delete::<Pod>("default", &name, &with_grace).await }
    };
    let deleted = run_concurrently(created.iter().map(one)).await;
    deleted.into_iter().collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    loop {
        let left =
            client.list::<Pod>(&Query::namespace("default")).await.map_err(|error| error.to_string())?.items.len();
        if left == 0 {
            break;
        }
        if began.elapsed() > Duration::from_secs(600) {
            return Err(format!("{left} pods are still there after ten minutes"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    print_prefixed("delete_s", began.elapsed().as_secs_f64());
    nothing_is_left(&uids).await?;
    cluster.local.stop().map_err(|error| error.to_string())
}

/// Runs all jobs, at most sixteen at a time.
async fn run_concurrently<T: Send + 'static>(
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

/// The memory of the helper processes of all pods on this machine, as proportional set size (PSS) in kB. Each pod has
/// two helpers: the supervisor, which manages its containers, and the infra container, which holds its namespaces.
fn supervisors_kb() -> f64 {
    let mut processes = kernel::processes_with_argument("minipod-podshim");
    // A compiler that is building the supervisor also has this name in its arguments.
    processes.retain(|process| process.command.split(' ').next().is_some_and(|name| name.ends_with("minipod-podshim")));
    processes.extend(kernel::processes_in_cgroup("/pause"));
    processes.sort_by_key(|process| process.pid);
    processes.dedup_by_key(|process| process.pid);
    processes.iter().filter_map(|process| kernel::pss_kb(process.pid)).sum::<u64>() as f64
}

/// Checks that no process, cgroup or mount of these pods remains. Waits up to 30 s, because the kernel may need a
/// moment to remove them.
async fn nothing_is_left(uids: &[String]) -> Result<(), String> {
    let began = Instant::now();
    loop {
        let processes = kernel::processes_with_argument("minipod-podshim").into_iter().map(|process| process.command);
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let groups = kernel::cgroup_directories();
        let all: Vec<String> = processes.chain(mounts.lines().map(str::to_owned)).chain(groups).collect();
        let left: Vec<&String> = all.iter().filter(|line| uids.iter().any(|uid| line.contains(uid))).collect();
        if left.is_empty() {
            return Ok(());
        }
        if began.elapsed() > Duration::from_secs(30) {
            return Err(format!("{} things are left of pods that are gone, such as {}", left.len(), left[0]));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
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
