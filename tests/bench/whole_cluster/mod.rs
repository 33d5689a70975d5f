//! The `whole-cluster` benchmark: alternates between single-machine minipod and single-machine Kubernetes, the two
//! "sides". `docs/reference/benchmarks.md` describes the method.
//!
//! For each run, this binary re-executes itself in a private [`machine`], an isolated set of Linux namespaces. There it
//! starts minipod or [`kubernetes`], and [`measure`] prints the results.

mod churn;
pub mod kubernetes;
pub mod machine;
mod measure;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use clap::{Args, ValueEnum};
use minipod_tests::rest::RestClient;
use minipod_tests::target::Target;

use crate::pods::one_node;
use crate::{percentile, print_measurement};

const MINIPOD_DAEMONS: &[&str] = &["minipod-apiserver", "minipod-scheduler", "minipod-nodeagent"];
/// How many trailing lines of each log to print on failure.
const LOG_LINES: usize = 10;

#[derive(Debug, Args)]
pub struct Flags {
    /// How often each side runs. The results are medians, except that only the last turn has the churn.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    turns: u8,
    #[command(flatten)]
    load: Load,
}

/// The work of a side in one turn.
#[derive(Debug, Args)]
pub struct Load {
    /// How many pods start, one after the other.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=100))]
    pods: u8,
    /// The length of each of the three idle periods, in seconds. Some work of the daemons comes only once a minute.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    rest_s: u64,
    /// How many Job pods then come and go, before memory is measured again. 0 leaves that out.
    #[arg(long, default_value_t = 1000)]
    churn_pods: u32,
    /// The idle period after the churn, in seconds. Both sides keep history for five minutes, and Kubernetes discards
    /// it only every five minutes.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    churn_rest_s: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Side {
    Minipod,
    Kubernetes,
}

/// Measures both sides alternately, and prints the median of each measurement.
pub async fn run(flags: &Flags) -> Result<(), String> {
    let mut samples: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for turn in 1..=flags.turns {
        // The churn takes longer than all the rest, and memory does not depend on the machine's speed.
        let churn_pods = if turn == flags.turns { flags.load.churn_pods } else { 0 };

        for (side, prefix) in [("minipod", ""), ("kubernetes", "peer_")] {
            let arguments = [
                "whole-cluster-side".to_owned(),
                side.to_owned(),
                format!("--pods={}", flags.load.pods),
                format!("--rest-s={}", flags.load.rest_s),
                format!("--churn-pods={churn_pods}"),
                format!("--churn-rest-s={}", flags.load.churn_rest_s),
            ];
            let output = machine::run(&arguments).await.map_err(|error| format!("{side}: {error}"))?;
            eprintln!("turn {turn}, {side}: {}", output.lines().collect::<Vec<_>>().join(", "));
            for line in output.lines() {
                let pair = line.split_once(' ').and_then(|(key, value)| Some((key, value.parse().ok()?)));
                let (key, value) = pair.ok_or_else(|| format!("{side} has printed {line:?}, want KEY NUMBER"))?;
                samples.entry(format!("{prefix}{key}")).or_default().push(value);
            }
        }
    }

    for (key, mut values) in samples {
        print_measurement(&key, percentile(&mut values, 50));
    }
    Ok(())
}

/// Starts one side and measures it.
pub async fn run_side(side: Side, load: &Load) -> Result<(), String> {
    if !machine::is_private() {
        return Err("a side runs only in its private machine: use whole-cluster".to_owned());
    }

    match side {
        Side::Minipod => {
            let cluster = one_node().await;
            let kubeconfig = cluster.local.admin_kubeconfig();
            let rest = RestClient::to(&Target::read(&kubeconfig)?)?;
            with_logs_on_failure(&kubeconfig, measure::run(&rest, load, MINIPOD_DAEMONS)).await
        }
        Side::Kubernetes => {
            let mut plane = kubernetes::start_control_plane().await?;
            let kubeconfig = plane.admin_kubeconfig();
            let rest = RestClient::to(plane.admin())?;
            with_logs_on_failure(&kubeconfig, kubernetes::start_node(&mut plane)).await?;
            with_logs_on_failure(&kubeconfig, measure::run(&rest, load, kubernetes::DAEMONS)).await
        }
    }
}

/// Runs `work`. If it fails or panics, prints the logs in the directory of `kubeconfig`, because they vanish with the
/// private machine.
pub async fn with_logs_on_failure(
    kubeconfig: &Path,
    work: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let dir = kubeconfig.with_file_name("");
    let dir_of_hook = dir.clone();
    // A panic aborts a release build, so only a hook can still print.
    std::panic::set_hook(Box::new(move |panic| {
        show_logs(&dir_of_hook);
        eprintln!("{panic}");
    }));
    work.await.inspect_err(|_| show_logs(&dir))
}

fn show_logs(dir: &Path) {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    for log in paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        let text = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        eprintln!("{}:\n{}", log.display(), lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
    }
}
