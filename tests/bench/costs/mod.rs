//! The `costs` benchmark: counts the work for one pod. Unlike times, the counts need neither a release build nor an
//! idle machine. `docs/development/testing.md` describes the keys.
//!
//! | file | purpose |
//! |---|---|
//! | `phases.rs` | the cluster, and the phases of one pod |
//! | `meters.rs` | reads the counters |
//! | `trace.rs` | counts system calls and processes in strace's output |
//! | `counted.rs` | the binary that runs the daemons and counts their allocations |
//! | `bounds.rs` | compares the counts with `bounds.txt` |
//! | `test.rs` | the tests |

mod bounds;
mod meters;
mod phases;
mod trace;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use minipod_tests::cluster::pod;
use minipod_tests::rest::{JSON, RestClient};
use minipod_tests::target::Target;
use serde_json::json;

use crate::pods::{create_policy, delete_policy, measured_pod};
use crate::{percentile, print_measurement};
use bounds::Bound;
use phases::CountedCluster;
use trace::Counts;

type Failure = Box<dyn std::error::Error>;

/// The percentile of the pods' counts that is reported. Periodic work raises some samples, and merged status reports
/// lower a few.
const REPORTED_PERCENTILE: usize = 25;
/// How much the delay before a pod grows, modulo one second. This step spreads any number of pods evenly.
const STAGGER_MS: u64 = 382;
const ADVICE: &str = "\
To find the new work, run `cargo xtask bench costs CASE --calls` with and without your change, and compare the results.
If the work is needed, put the new counts into tests/bench/costs/bounds.txt, and say why in the commit.
See docs/development/testing.md#costs-of-a-pod.";

#[derive(Debug, Args)]
pub struct Flags {
    /// The kinds of pod; all by default.
    cases: Vec<Case>,
    /// How many pods of each kind are counted, after one that warms up.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u8).range(1..=100))]
    pods: u8,
    /// Also report the system calls by name.
    #[arg(long)]
    calls: bool,
    /// Fail unless each bound in this file is met by at least one pod. A case ends as soon as that is so.
    #[arg(long)]
    bounds: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// One container, created through gRPC.
    Grpc,
    /// The same pod, created through Kubernetes' HTTPS API.
    Https,
    /// The pod of `podstart`, with an init container and two containers.
    Init,
    /// The same pod, with a NetworkPolicy that selects it.
    Policy,
}

impl Case {
    /// The prefix of the result keys, and the title of the column in `bounds.txt`.
    fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Default)]
struct CaseResults {
    /// The counts of each pod.
    samples: Vec<Counts>,
    violations: Vec<String>,
}

pub async fn run(flags: &Flags) -> Result<(), Failure> {
    let table = flags.bounds.as_ref().map(std::fs::read_to_string).transpose();
    let table = table.map_err(|error| format!("read --bounds: {error}"))?;

    let mut counted = CountedCluster::start().await?;
    let rest = RestClient::to(&Target::read(&counted.cluster.local.admin_kubeconfig())?)?;

    let mut violations = Vec::new();
    for case in if flags.cases.is_empty() { Case::value_variants() } else { &flags.cases } {
        let bounds = table.as_ref().map(|table| bounds::parse(table, &case.key())).transpose()?;
        let results = count_case(&mut counted, &rest, *case, flags.pods, bounds.as_deref()).await?;

        print_results(&case.key(), &results.samples, flags.calls);
        violations.extend(results.violations.iter().map(|violation| format!("{}_{violation}", case.key())));
    }
    counted.cluster.local.stop()?;

    if violations.is_empty() {
        return Ok(());
    }
    Err(format!("a pod's costs are out of bounds:\n  {}\n{ADVICE}", violations.join("\n  ")).into())
}

/// Counts `pods` pods, or only as many as it takes to meet the bounds.
async fn count_case(
    counted: &mut CountedCluster,
    rest: &RestClient,
    case: Case,
    pods: u8,
    bounds: Option<&[Bound]>,
) -> Result<CaseResults, Failure> {
    if case == Case::Policy {
        create_policy(&counted.cluster, "all", &json!({})).await;
    }

    let warm_up = format!("{}-warm-up", case.key());
    count_pod(counted, rest, case, &warm_up).await?;
    // A node has more periodic work while a pod runs, above all with a policy.
    let idle = if bounds.is_some() { counted.count_idle().await? } else { Counts::new() };
    counted.cluster.delete_completely(&warm_up).await;

    let mut results = CaseResults::default();
    for number in 0..pods {
        // Pods that follow each other at a steady pace could all meet the same periodic work.
        tokio::time::sleep(Duration::from_millis(u64::from(number) * STAGGER_MS % 1000)).await;

        let name = format!("{}-{number}", case.key());
        results.samples.push(count_pod(counted, rest, case, &name).await?);
        counted.cluster.delete_completely(&name).await;

        if let Some(bounds) = bounds {
            results.violations = bounds::violations(bounds, &results.samples, &idle);
            if results.violations.is_empty() {
                break;
            }
        }
    }

    if case == Case::Policy {
        delete_policy(&counted.cluster, "all").await;
    }
    Ok(results)
}

async fn count_pod(counted: &mut CountedCluster, rest: &RestClient, case: Case, name: &str) -> Result<Counts, Failure> {
    let client = counted.cluster.client().clone();
    let create = async {
        match case {
            Case::Grpc => drop(client.create(pod(&small_pod(name))).await?),
            Case::Https => post_pod(rest, small_pod(name)).await?,
            Case::Init | Case::Policy => drop(client.create(measured_pod(name)).await?),
        }
        Ok(())
    };

    counted.count(name, create).await
}

async fn post_pod(rest: &RestClient, manifest: String) -> Result<(), Failure> {
    match rest.send("POST", "/api/v1/namespaces/default/pods", JSON, manifest).await? {
        (201, _) => Ok(()),
        other => Err(format!("create a pod: {other:?}").into()),
    }
}

/// The manifest of a pod like that of `kubernetes-api`, which can also run.
fn small_pod(name: &str) -> String {
    let container = json!({
        "name": "app",
        "image": "minipod.local/busybox",
        "imagePullPolicy": "IfNotPresent",
        "command": ["sleep", "infinity"],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
    });
    let metadata = json!({"name": name, "labels": {"app": "load"}});
    let spec = json!({"terminationGracePeriodSeconds": 0, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string()
}

fn print_results(prefix: &str, samples: &[Counts], shows_calls: bool) {
    print_measurement(&format!("{prefix}_pods"), samples.len() as f64);

    let keys: BTreeSet<&String> = samples.iter().flat_map(Counts::keys).collect();
    // The pauses and strace distort the times.
    for key in keys.into_iter().filter(|key| !key.ends_with("_seconds")) {
        let mut counts: Vec<f64> = samples.iter().map(|sample| sample.get(key).copied().unwrap_or_default()).collect();
        let count = percentile(&mut counts, REPORTED_PERCENTILE);

        let is_by_name = key.contains(':');
        if count > 0.0 && (shows_calls || !is_by_name) {
            print_measurement(&format!("{prefix}_{key}"), count);
        }
    }
}
