//! Measures the bytes that two idle machines write in a day. The *server* runs the API server, ten quiet pods and a
//! volume. The *worker* has the volume's standby copy. An alert target is configured.
//!
//! Frequent writes are counted during a window, and scaled to a day. Datastore snapshots and scrubs are rarer than the
//! window. Each is therefore run once on request, and counted as often as it can happen in a day.

use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Query;
use minipod_proto::claims;
use minipod_proto::v1::{Namespace, PersistentVolumeClaim};
use minipod_tests::alert_receiver::AlertReceiver;
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::wait;

use super::disk::Disk;
use super::{Failure, minictl};
use crate::print_measurement;

const MACHINES: [&str; 2] = ["server", "worker"];
const PODS: usize = 10;
/// btrfs and ext4 each delay writes by about 30 seconds.
const WRITE_DELAY: Duration = Duration::from_secs(75);
/// The first snapshot comes a minute after the start, and its writes are delayed.
const SETTLE_TIME: Duration = Duration::from_secs(180);
const DAY: Duration = Duration::from_hours(24);
/// The default schedule makes at most this many, once the cluster is a few hours old.
const SNAPSHOTS_PER_DAY: f64 = 24.0;
/// The areas whose scrub writes anything are due daily or weekly.
const SCRUBS_PER_DAY: f64 = 1.0;
const MB: f64 = 1e6;

/// What one machine has written in a step of the benchmark.
#[derive(Clone, Copy)]
struct Written {
    megabytes: f64,
    flushes: f64,
}

/// `failover` is the StorageClass parameter. The keys of the results start with `prefix`.
pub async fn run(window: Duration, failover: &str, prefix: &str) -> Result<(), Failure> {
    let print = |key: &str, value| print_measurement(&format!("{prefix}{key}"), value);
    let receiver = AlertReceiver::start().await;
    let (mut cluster, disks) = start_cluster().await?;
    start_workload(&cluster, failover, &receiver.url()).await;
    // Otherwise the first of the weekly scrubs would fall into the window.
    minictl(&cluster, &["scrub"])?;
    tokio::time::sleep(SETTLE_TIME).await;

    let windows_per_day = DAY.div_duration_f64(window);
    let revision_before = revision(&cluster).await?;
    let log_bytes_before = log_bytes(&mut cluster)?;
    let idle = measure(&disks, async || {
        tokio::time::sleep(window).await;
        Ok(())
    });
    let idle = idle.await?;

    let revisions = revision(&cluster).await? - revision_before;
    let logged_bytes = log_bytes(&mut cluster)? - log_bytes_before;
    print("idle_store_writes_day", revisions as f64 * windows_per_day);
    print("idle_logged_mb_day", logged_bytes as f64 / MB * windows_per_day);
    for (machine, written) in MACHINES.iter().zip(&idle) {
        print(&format!("{machine}_window_mb_day"), written.megabytes * windows_per_day);
        print(&format!("{machine}_flushes_day"), written.flushes * windows_per_day);
    }

    let file = disks[0].mount_point.join("snapshot").to_string_lossy().into_owned();
    let snapshot = measure(&disks, async || minictl(&cluster, &["store", "snapshot", &file]).map(drop)).await?;
    let scrub = measure(&disks, async || {
        minictl(&cluster, &["scrub"])?;
        tokio::time::sleep(WRITE_DELAY).await;
        Ok(())
    });
    let scrub = scrub.await?;

    let mut largest_total: f64 = 0.0;
    for (index, machine) in MACHINES.iter().enumerate() {
        let snapshots = if index == 0 { snapshot[index].megabytes * SNAPSHOTS_PER_DAY } else { 0.0 };
        let scrubs = scrub[index].megabytes * SCRUBS_PER_DAY;
        let total = idle[index].megabytes * windows_per_day + snapshots + scrubs;
        largest_total = largest_total.max(total);

        print(&format!("{machine}_snapshots_mb_day"), snapshots);
        print(&format!("{machine}_scrubs_mb_day"), scrubs);
        print(&format!("{machine}_written_mb_day"), total);
    }

    print("idle_written_mb_day", largest_total);
    Ok(cluster.local.stop()?)
}

/// Starts the machines, each with its data directories on its own disk.
async fn start_cluster() -> Result<(Cluster, Vec<Disk>), Failure> {
    let nodes = MACHINES.iter().map(|name| NodeOptions::with_memory(name, "2Gi")).collect();
    // A young cluster would take snapshots during the window.
    let apiserver_flags = vec!["--snapshot-every=1h".to_owned()];
    let mut cluster = Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await;

    let mut disks = Vec::new();
    for (index, machine) in MACHINES.into_iter().enumerate() {
        let disk = Disk::create(&cluster, machine)?;
        let data_dir = cluster.local.names().node_data_dir(index);
        cluster.local.power_off(machine)?;
        disk.take_over(&mut cluster, machine, &data_dir)?;
        disks.push(disk);
    }

    let data_dir = cluster.local.names().data().join("store");
    cluster.local.daemon("apiserver").ok_or("no API server")?.kill();
    disks[0].take_over(&mut cluster, "apiserver", &data_dir)?;
    wait::until("the API server", || revision(&cluster)).await;

    Ok((cluster, disks))
}

async fn start_workload(cluster: &Cluster, failover: &str, alert_url: &str) {
    let manifest = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: alerts, namespace: kube-system}}, \
           stringData: {{url: '{alert_url}'}}}}\n---\n\
         {{apiVersion: minipod.dev/v1, kind: AlarmTarget, metadata: {{name: alerts}}, \
           spec: {{format: Alertmanager, secretName: alerts}}}}\n---\n\
         {{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: standby}}, provisioner: {}, \
           volumeBindingMode: WaitForFirstConsumer, parameters: {{standby: 'true', failover: {failover}}}}}\n---\n\
         {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}}, spec: {{storageClassName: standby, \
           accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 32Mi}}}}}}}}",
        claims::PROVISIONER
    );
    cluster.create_all(&manifest).await;

    for number in 0..PODS {
        let name = format!("quiet-{number}");
        let volume = if number == 0 { "persistentVolumeClaim: {claimName: data}" } else { "emptyDir: {}" };
        cluster.create_all(&quiet_pod(&name, volume)).await;
        cluster.until_phase(&name, "Running").await;
    }

    wait::until("the standby copy", || async {
        let claim = cluster.client().get::<PersistentVolumeClaim>("default", "data").await?;
        claim.data().expect("a readable record").standby.map(drop).ok_or_else(|| Failure::from("there is none yet"))
    })
    .await;
}

/// A pod that prefers the server. A required node would rule out a standby copy.
fn quiet_pod(name: &str, volume: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{\
         affinity: {{nodeAffinity: {{preferredDuringSchedulingIgnoredDuringExecution: [{{weight: 100, preference: \
           {{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{}]}}]}}}}]}}}}, \
         volumes: [{{name: data, {volume}}}], \
         containers: [{{name: app, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity], \
           volumeMounts: [{{name: data, mountPath: /data}}]}}]}}}}",
        MACHINES[0]
    )
}

/// What each disk receives during `step`.
async fn measure(disks: &[Disk], step: impl AsyncFnOnce() -> Result<(), Failure>) -> Result<Vec<Written>, Failure> {
    let before: Vec<_> = disks.iter().map(Disk::writes).collect::<Result<_, _>>()?;
    step().await?;

    let mut written = Vec::new();
    for (disk, before) in disks.iter().zip(before) {
        let after = disk.writes()?;
        let megabytes = (after.bytes - before.bytes) as f64 / MB;
        written.push(Written { megabytes, flushes: (after.flushes - before.flushes) as f64 });
    }
    Ok(written)
}

async fn revision(cluster: &Cluster) -> Result<i64, Failure> {
    Ok(cluster.client().list::<Namespace>(&Query::default()).await?.revision)
}

/// The size of the daemons' logs, which journald stores on a real machine.
fn log_bytes(cluster: &mut Cluster) -> std::io::Result<u64> {
    cluster.local.daemons().map(|(_, daemon)| Ok(daemon.log().metadata()?.len())).sum()
}
