//! Measures what many short pods leave behind on one machine: memory, file descriptors, files and datastore keys.
//!
//! The pods belong to Jobs, which are deleted when they are complete. Both samples are taken after the retention
//! periods, which flags shorten. Events have no such flag, so the benchmark deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{DeleteOptions, Query};
use minipod_proto::Resource as _;
use minipod_proto::v1::{Event, Pod};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::{kernel, wait};

use super::{Failure, minictl};
use crate::print_measurement;

const PODS_PER_JOB: u32 = 100;
const PARALLEL_PODS: u32 = 8;
const PARALLEL_DELETIONS: usize = 32;
/// These pods run before the first sample, so that what the daemons set up only once is no growth.
const WARM_UP_PODS: u32 = 20;
/// How long logs of deleted pods and the datastore's history are kept.
const RETENTION: &str = "20s";
/// The retention period, and two of the cleanups that run once a minute.
const CLEANUP_TIME: Duration = Duration::from_secs(140);
/// The daemons' names in the cluster, and in the results.
const DAEMONS: [(&str, &str); 3] = [("apiserver", "apiserver"), ("scheduler-0", "scheduler"), ("node", "agent")];
/// The most leftover files that are named.
const LISTED_FILES: usize = 20;

struct Sample {
    counts: BTreeMap<String, f64>,
    files: BTreeSet<PathBuf>,
}

pub async fn run(pods: u32) -> Result<(), Failure> {
    let flags = vec![format!("--kept-logs-time={RETENTION}")];
    let node = NodeOptions { flags, ..NodeOptions::with_memory("node", "8Gi") };
    let apiserver_flags = vec![format!("--keep-history={RETENTION}"), "--snapshot-keep=1".to_owned()];
    let mut cluster = Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), vec![node]) }).await;

    run_job(&cluster, "warm-up", WARM_UP_PODS).await?;
    let before = sample_after_retention(&mut cluster).await?;

    let started = Instant::now();
    for first in (0..pods).step_by(PODS_PER_JOB as usize) {
        run_job(&cluster, &format!("short-{first}"), PODS_PER_JOB.min(pods - first)).await?;
    }
    print_measurement("churn_pods", pods.into());
    print_measurement("churn_pods_per_s", f64::from(pods) / started.elapsed().as_secs_f64());

    let after = sample_after_retention(&mut cluster).await?;
    for (key, count) in &after.counts {
        print_measurement(&format!("{key}_before"), before.counts[key]);
        print_measurement(&format!("{key}_growth"), count - before.counts[key]);
    }
    for file in after.files.difference(&before.files).take(LISTED_FILES) {
        eprintln!("new file: {}", file.display());
    }

    Ok(cluster.local.stop()?)
}

async fn run_job(cluster: &Cluster, name: &str, pods: u32) -> Result<(), Failure> {
    let manifest = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: {name}}}, spec: {{completions: {pods}, \
         parallelism: {PARALLEL_PODS}, template: {{spec: {{restartPolicy: Never, containers: [{{name: app, \
         image: minipod.local/busybox, imagePullPolicy: Never, command: [echo, done]}}]}}}}}}}}"
    );
    cluster.create_all(&manifest).await;

    let job = format!("job/{name}");
    minictl(cluster, &["wait", &job, "--for=condition=Complete", "--timeout=10m"])?;
    minictl(cluster, &["delete", &job])?;

    wait::until("the Job's pods to be deleted", || async {
        let count = cluster.client().list::<Pod>(&Query::namespace("default")).await?.items.len();
        if count == 0 { Ok(()) } else { Err(Failure::from(format!("{count} remain"))) }
    })
    .await;
    Ok(())
}

async fn sample_after_retention(cluster: &mut Cluster) -> Result<Sample, Failure> {
    // Events are written at a limited rate, so the last ones arrive late.
    for _ in 0..2 {
        delete_events(cluster).await?;
        tokio::time::sleep(CLEANUP_TIME / 2).await;
    }

    let mut counts = BTreeMap::new();
    for (daemon, name) in DAEMONS {
        let pid = cluster.local.daemon(daemon).ok_or("no such daemon")?.pid();
        let memory_kb = kernel::anonymous_kb(pid).ok_or_else(|| format!("the {name} has exited"))?;
        counts.insert(format!("{name}_memory_mb"), memory_kb as f64 / 1024.0);
        counts.insert(format!("{name}_descriptors"), fs::read_dir(format!("/proc/{pid}/fd"))?.count() as f64);
    }

    let slot = cluster.local.names();
    let node_files = &files_below(&slot.node_data_dir(0))? | &files_below(&slot.node_run_dir(0))?;
    let store_files = files_below(&slot.data().join("store"))?;
    counts.insert("node_files".to_owned(), node_files.len() as f64);
    counts.insert("store_files".to_owned(), store_files.len() as f64);
    counts.insert("store_keys".to_owned(), count_keys(cluster)?);

    Ok(Sample { counts, files: &node_files | &store_files })
}

async fn delete_events(cluster: &Cluster) -> Result<(), Failure> {
    let client = cluster.client();
    let events = client.list::<Event>(&Query::all()).await?.items;
    let options = DeleteOptions::default();

    let deletions = events.iter().map(|event| client.delete::<Event>(event.namespace(), event.name(), &options));
    stream::iter(deletions).buffer_unordered(PARALLEL_DELETIONS).map_ok(drop).try_collect::<()>().await?;
    Ok(())
}

/// Counts the keys in a snapshot, which include those that belong to no object.
fn count_keys(cluster: &Cluster) -> Result<f64, Failure> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("snapshot").to_string_lossy().into_owned();
    minictl(cluster, &["store", "snapshot", &file])?;

    let report: serde_json::Value =
        serde_json::from_str(&minictl(cluster, &["store", "verify", &file, "-o", "json"])?)?;
    Ok(report["keyCount"].as_f64().ok_or_else(|| format!("no key count in {report}"))?)
}

/// Directories count as files.
fn files_below(top: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut dirs = vec![top.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
            }
            files.insert(entry.path());
        }
    }
    Ok(files)
}
