//! Benchmarks a whole cluster on this machine: `minipod-bench NAME`, where [`Bench`] lists the names. Each result is
//! printed as a `key value` line. `cargo xtask bench NAME` builds this binary, runs it, prints a table and writes a
//! JSON file.

mod app_pause;
mod boot_alone;
mod compose;
mod costs;
mod density;
mod endurance;
mod failover;
mod footprint;
mod gateway;
mod image_update;
mod kubernetes_api;
mod login;
mod network;
mod one_change;
mod overload;
mod pods;
mod podstart;
mod problems;
mod published_ports;
mod schedule_e2e;
mod scrape;
mod sidecar_release;
mod sleep;
mod up;
mod updates;
mod volumes;
mod whole_cluster;
mod workloads;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use minipod_tests::e2e::{measure, pod_tracker};
use minipod_tests::scale;

#[global_allocator]
static ALLOCATOR: minipod_component_base::memory::Allocator = minipod_component_base::memory::Allocator;

/// Clock ticks per second in /proc: sysconf(_SC_CLK_TCK) is 100 on every Linux that we support.
const TICKS_PER_S: f64 = 100.0;

/// The benchmarks.
#[derive(Debug, Parser)]
enum Bench {
    /// Latency from pod creation to Running, compared with podman.
    Podstart,
    /// Allocations, datastore transactions, system calls and processes for the creation, binding and start of a pod.
    Costs(costs::Flags),
    /// The time until the reference app answers after a power cut, without an API server.
    BootAlone,
    /// An API server's memory when it is filled, and its latency during another user's heaviest requests.
    Overload,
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
    ScheduleE2e(schedule_e2e::Flags),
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
    /// Throughput and connection time at a published port, with and without the check against the host firewall.
    PublishedPorts,
    /// From `minictl up` to the first running pod.
    Up,
    /// `compose up` of three services and an update of one, compared with Docker Compose.
    Compose(compose::Flags),
    /// What the users of the reference app notice of updates, compared with Docker Compose and Kubernetes.
    Updates(updates::Flags),
    /// How long a move and an automatic update pause the reference app, with 1 and 10 GB of data.
    AppPause(app_pause::Flags),
    /// Recovery time after losing the datastore leader, an API server or a node.
    Failover(failover::Flags),
    /// The gateway compared with nginx, haproxy and traefik.
    Gateway(gateway::Flags),
    /// Moves, imports and backups compared with rsync and restic, and the costs of a standby copy.
    Volumes(volumes::Flags),
    /// The bytes that idle machines write in a day, and what 10,000 short pods leave behind.
    Endurance(endurance::Flags),
}

#[tokio::main]
async fn main() -> ExitCode {
    let (name, done) = match Bench::parse() {
        Bench::Podstart => ("podstart", {
            podstart::run().await;
            Ok(())
        }),
        Bench::Costs(flags) => ("costs", costs::run(&flags).await.map_err(|error| error.to_string())),
        Bench::Footprint => ("footprint", {
            footprint::run().await;
            Ok(())
        }),
        Bench::Density { pods, volumes } => ("density", density::run(pods as usize, &volumes).await),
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
        Bench::PublishedPorts => ("published-ports", published_ports::run().await.map_err(|error| error.to_string())),
        Bench::ImageUpdate => ("image-update", image_update::run().await),
        Bench::Up => ("up", up::run()),
        Bench::Compose(flags) => ("compose", compose::run(&flags).await),
        Bench::Updates(flags) => ("updates", updates::run(&flags).await),
        Bench::AppPause(flags) => ("app-pause", app_pause::run(&flags).await),
        Bench::BootAlone => ("boot-alone", boot_alone::run().await),
        Bench::Overload => ("overload", overload::run().await),
        Bench::Login => ("login", login::run().await),
        Bench::Failover(flags) => ("failover", failover::run(&flags).await),
        Bench::Volumes(flags) => ("volumes", volumes::run(&flags).await),
        Bench::Endurance(flags) => ("endurance", endurance::run(&flags).await.map_err(|error| error.to_string())),
        Bench::Access => ("access", access().await),
        Bench::Scrape => ("scrape", scrape::run().await),
        Bench::ScheduleE2e(flags) => ("schedule-e2e", schedule_e2e::run(&flags).await),
    };
    if let Err(error) = done {
        eprintln!("minipod-bench {name}: {error}");
        return ExitCode::FAILURE;
    }

    ExitCode::SUCCESS
}

async fn access() -> Result<(), String> {
    let cluster = pods::one_node().await;
    let measurements = minipod_tests::access::run(&cluster).await;
    cluster.local.stop().expect("taken down");
    measurements?.into_iter().for_each(|(key, value)| print_measurement(key, value));
    scrape::run().await
}

fn print_measurement(key: &str, value: f64) {
    println!("{key} {value:.2}");
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn percentile(sample: &mut [f64], percent: usize) -> f64 {
    sample.sort_by(f64::total_cmp);
    pod_tracker::percentile(sample, percent)
}
