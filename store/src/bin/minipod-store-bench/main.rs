//! Benchmarks minipod's datastore against etcd. A measurement consists of short slices in which the two servers take
//! turns, so that other load on the machine affects both. Both servers get the same requests, use the same disk and
//! sync every write. The output has `key value` lines with medians over the slices. Keys for etcd begin with `etcd_`,
//! and keys for three replicas with `three_`. `ratio_…` is the datastore's operations per second divided by etcd's, as
//! the median of the slices' ratios.
//!
//! The clients run on the same machine, so they take CPU time away from the servers. To take as little as possible, all
//! clients share one thread and work without a gRPC library. `generator_core_percent` is the largest share of a core
//! that the clients have used in a slice. If it is near 100, the clients were the bottleneck and not the server.
#![forbid(unsafe_code)]

mod fanout;
mod grpc;
mod load;
mod servers;
mod state;

use clap::Parser;
use load::{Load, Workload};
use servers::{Cluster, ServerKind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Debug, Parser)]
#[command(version, about)]
struct Args {
    /// Parent directory for the data directories. Other files in it are left untouched.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Path of the etcd binary; empty to measure only minipod-store.
    #[arg(long, default_value = "/usr/bin/etcd")]
    etcd: String,
    /// Path of the minipod-store binary. Default: next to this binary.
    #[arg(long)]
    store: Option<PathBuf>,
    /// Numbers of simultaneous clients. Each gets its own measurement.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    clients: Vec<usize>,
    /// Numbers of simultaneous watchers. Each gets its own measurement.
    #[arg(long, value_delimiter = ',', default_value = "1,100,1000")]
    watchers: Vec<usize>,
    /// Numbers of replicas, 1 or 3. Everything is measured again for each number.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = parse_replicas)]
    replicas: Vec<usize>,
    /// Duration of each measurement per server, in seconds.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of time slices per measurement. The servers take turns, one slice at a time.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    slices: u32,
    /// The size of a value, in bytes.
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
    /// Number of keys for the memory measurement. The result is extrapolated to a million keys, so 1000000 is exact.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    memory_keys: u64,
    /// Number of keys for the startup time measurement. A million keys of 1 KiB take a gigabyte.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    start_keys: u64,
    /// Workloads to run. "state" measures memory usage, and latency during a snapshot download. "start" measures the
    /// restart time of a killed server with a large data set.
    #[arg(long, value_delimiter = ',', default_value = "put,cas,get,range,watch,state", value_parser = ["put", "cas", "get", "range", "watch", "state", "start"])]
    workloads: Vec<String>,
    /// Take only about a minute: 16 and 64 clients, 100 watchers, one replica, short slices, few keys.
    #[arg(long)]
    quick: bool,
}

fn parse_replicas(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("it must be 1 or 3".to_owned()),
    }
}

impl Args {
    fn apply_quick(mut self) -> Self {
        if self.quick {
            (self.clients, self.watchers, self.replicas) = (vec![16, 64], vec![100], vec![1]);
            (self.seconds, self.slices, self.memory_keys) = (1.5, 3, 20_000);
        }
        self
    }

    fn slice(&self) -> Duration {
        Duration::from_secs_f64(self.seconds / f64::from(self.slices))
    }

    fn wants(&self, workload: &str) -> bool {
        self.workloads.iter().any(|wanted| wanted == workload)
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The measured values by output key, one value for each slice. The keys are in the order of the measurements.
#[derive(Debug, Default)]
struct Measurements {
    samples: Vec<(String, Vec<f64>)>,
    generator_core_percent: f64,
}

impl Measurements {
    fn record(&mut self, kind: ServerKind, name: &str, value: f64) {
        let key = format!("{}{name}", kind.prefix());
        match self.samples.iter_mut().find(|(existing, _)| *existing == key) {
            Some((_, values)) => values.push(value),
            None => self.samples.push((key, vec![value])),
        }
    }

    fn record_load(&mut self, kind: ServerKind, name: &str, measured: load::LoadResult) {
        self.record(kind, &format!("{name}_ops_s"), measured.ops_s);
        self.record(kind, &format!("{name}_p50_ms"), measured.p50_ms);
        self.record(kind, &format!("{name}_p99_ms"), measured.p99_ms);
        self.record(kind, &format!("{name}_cpu_us"), measured.cpu_us);
        self.generator_core_percent = self.generator_core_percent.max(measured.client_core_percent);
    }

    /// Prints the median for each key, and clears the values.
    fn print(&mut self) {
        for (key, mut values) in self.samples.drain(..) {
            values.sort_unstable_by(f64::total_cmp);
            let value = values.get(values.len() / 2).copied().unwrap_or(0.0);
            if value.abs() < 100.0 { println!("{key} {value:.3}") } else { println!("{key} {value:.0}") }
        }
    }
}

const WORKLOADS: [Workload; 4] = [Workload::Put, Workload::Cas, Workload::Get, Workload::Range];

async fn measure_calls(
    args: &Args,
    clusters: &[(ServerKind, Cluster)],
    prefix: &str,
    measurements: &mut Measurements,
) -> Result<(), Error> {
    for workload in WORKLOADS.into_iter().filter(|workload| args.wants(workload.name())) {
        for clients in &args.clients {
            let name = format!("{prefix}{}_{clients}", workload.name());
            let mut loads = Vec::new();
            for (_, cluster) in clusters {
                loads.push(Load::new(cluster.leader, workload, *clients, args).await?);
            }

            for _ in 0..args.slices {
                let mut rates = Vec::new();
                for ((kind, cluster), load) in clusters.iter().zip(&loads) {
                    let measured = load.slice(cluster, args.slice()).await?;
                    rates.push(measured.ops_s);
                    measurements.record_load(*kind, &name, measured);
                }
                if let [ours, theirs] = rates[..] {
                    measurements.record(ServerKind::Store, &format!("ratio_{name}"), ours / theirs);
                }
            }
            measurements.print();
        }
    }

    Ok(())
}

async fn measure_watches(
    args: &Args,
    clusters: &[(ServerKind, Cluster)],
    prefix: &str,
    measurements: &mut Measurements,
) -> Result<(), Error> {
    for watchers in &args.watchers {
        let name = format!("{prefix}watch_{watchers}");
        let mut fanouts = Vec::new();
        for (_, cluster) in clusters {
            fanouts.push(fanout::Fanout::new(cluster.leader, *watchers).await?);
        }

        for _ in 0..args.slices {
            let mut rates = Vec::new();
            for ((kind, _), fanout) in clusters.iter().zip(&fanouts) {
                let events_s = fanout.slice(args.slice(), args).await?;
                rates.push(events_s);
                measurements.record(*kind, &format!("{name}_events_s"), events_s);
            }
            if let [ours, theirs] = rates[..] {
                measurements.record(ServerKind::Store, &format!("ratio_{name}"), ours / theirs);
            }
        }
        measurements.print();
    }

    Ok(())
}

async fn run(args: &Args) -> Result<(), Error> {
    let mut measurements = Measurements::default();
    let kinds: &[ServerKind] =
        if args.etcd.is_empty() { &[ServerKind::Store] } else { &[ServerKind::Store, ServerKind::Etcd] };
    let wants_clusters = args.workloads.iter().any(|workload| !["state", "start"].contains(&workload.as_str()));
    for replicas in args.replicas.iter().filter(|_| wants_clusters) {
        let prefix = if *replicas == 1 { "" } else { "three_" };
        let mut clusters = Vec::new();
        for kind in kinds {
            let cluster = Cluster::start(args, *kind, *replicas).await?;
            load::fill(cluster.leader, load::KEYS, args.value_bytes).await?;
            clusters.push((*kind, cluster));
        }

        measure_calls(args, &clusters, prefix, &mut measurements).await?;
        if args.wants("watch") {
            measure_watches(args, &clusters, prefix, &mut measurements).await?;
        }
    }

    if args.wants("state") {
        state::measure(args, kinds, &mut measurements).await?;
        measurements.print();
    }
    if args.wants("start") {
        state::measure_start(args, kinds, &mut measurements).await?;
        measurements.print();
    }

    println!("generator_core_percent {:.0}", measurements.generator_core_percent);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args = Args::parse().apply_quick();
    match tokio::task::LocalSet::new().run_until(run(&args)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("minipod-store-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
