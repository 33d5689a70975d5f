//! The `sidecar-release` benchmark: updates the injected sidecar of all pods on a node in one step. For comparison it
//! then recreates the pods, as updating an ordinary sidecar requires. `release_s` is the time until all new sidecars
//! are ready, and `watch_s` is the subsequent period in which the rollout monitors their health.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Instant;

use minipod_client::{ChangeKind, Client, DeleteOptions, Query};
use minipod_proto::sidecars::{Phase, Sidecar, Status};
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource, manifest};
use minipod_tests::cluster::pod;
use minipod_tests::{kernel, wait};

use super::pods::{dense_node, run_concurrently};
use super::print_measurement;

/// The container fields of the app and the sidecar. Both exit on SIGTERM, so no result includes a grace period.
const CONTAINER: &str =
    "image: minipod.local/busybox, imagePullPolicy: Never, command: [sh, -c, 'trap exit TERM; sleep infinity & wait']";
const NEW_VERSION: &str = "version-2";

pub async fn run(pods: usize) -> Result<(), Box<dyn Error>> {
    let cluster = dense_node().await;
    let client = cluster.client();
    let cgroup = cluster.local.names().node_cgroup(0);
    let sidecar = format!(
        "apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {{name: helper, namespace: default}}
spec: {{selector: {{}}, rollout: {{steps: [100%]}}, container: {{name: helper, {CONTAINER}}}}}"
    );
    client.create_object(manifest::parse(&sidecar).expect("a good manifest").remove(0), false).await?;
    let manifests: Vec<Pod> = (0..pods).map(app_pod).collect();
    start(client, &manifests).await?;
    until_ready(client, pods, is_complete).await;
    let before = apps(client, &cgroup).await?;

    let began = Instant::now();
    let patch = serde_json::json!({"spec": {"container": {"args": [NEW_VERSION]}}});
    client.patch_object(Kind::Sidecar, "default", "helper", &patch.to_string()).await?;
    until_ready(client, pods, |status| status.step_done_at.is_some() || is_complete(status)).await;
    let release_s = began.elapsed().as_secs_f64();
    let new_helpers = main_processes(&cgroup).filter(|process| process.command.contains(NEW_VERSION)).count();
    if new_helpers != pods {
        return Err(format!("the step is done, but {new_helpers} of {pods} new helpers run").into());
    }
    until_ready(client, pods, is_complete).await;
    let watch_s = began.elapsed().as_secs_f64() - release_s;
    let after = apps(client, &cgroup).await?;
    let unchanged = before.iter().filter(|(uid, app)| after.get(*uid) == Some(app)).count();

    let began = Instant::now();
    delete(client, &manifests).await?;
    start(client, &manifests).await?;
    let recreate_s = began.elapsed().as_secs_f64();

    print_measurement("pods", pods as f64);
    print_measurement("release_s", release_s);
    print_measurement("watch_s", watch_s);
    print_measurement("app_restarts", (pods - unchanged) as f64);
    print_measurement("recreate_s", recreate_s);
    Ok(cluster.local.stop()?)
}

fn app_pod(index: usize) -> Pod {
    pod(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: app-{index}, namespace: default}}
spec: {{containers: [{{name: app, {CONTAINER}}}]}}"
    ))
}

/// Creates the pods, and waits until all are ready.
async fn start(client: &Client, pods: &[Pod]) -> Result<(), Box<dyn Error>> {
    let create = async {
        let created = client.create_many(pods.iter().cloned().map(Into::into).collect(), false).await;
        Ok(created.into_iter().try_for_each(|one| one.map(drop))?)
    };
    until_each_pod(client, pods.len(), create, |change| match change {
        ChangeKind::Modified(pod) if pod.condition_true("Ready") => Some(pod),
        _ => None,
    })
    .await
}

/// Deletes the pods, and waits until the node has terminated all of them.
async fn delete(client: &Client, pods: &[Pod]) -> Result<(), Box<dyn Error>> {
    let one = |pod: &Pod| {
        let client = client.clone();
        let name = pod.name().to_owned();
        async move { client.delete::<Pod>("default", &name, &DeleteOptions::default()).await.map(drop) }
    };
    let all = async { Ok(run_concurrently(pods.iter().map(one)).await.into_iter().collect::<Result<(), _>>()?) };
    until_each_pod(client, pods.len(), all, |change| match change {
        ChangeKind::Deleted(pod) => Some(pod),
        _ => None,
    })
    .await
}

/// Runs `work`, and watches until `done` has returned `count` different pods. Repeated lists would take CPU time from
/// the node.
async fn until_each_pod(
    client: &Client,
    count: usize,
    work: impl Future<Output = Result<(), Box<dyn Error>>>,
    done: impl Fn(ChangeKind<Pod>) -> Option<Pod>,
) -> Result<(), Box<dyn Error>> {
    let query = Query::namespace("default");
    let mut watch = client.watch::<Pod>(&query, client.list::<Pod>(&query).await?.revision).await?;
    let follow = async {
        let mut uids = BTreeSet::new();
        while uids.len() < count {
            let change = watch.next().await?.ok_or("the watch has ended")?;
            uids.extend(done(change.kind).map(|pod| pod.uid().to_owned()));
        }
        Ok(())
    };
    let both = tokio::time::timeout(wait::WAIT_TIMEOUT, async { tokio::try_join!(work, follow) });
    both.await.map_err(|_| "the pods do not start or end in time")?.map(drop)
}

fn is_complete(status: &Status) -> bool {
    status.phase == Phase::Complete && status.stable_revision == status.revision
}

/// Waits until all pods have a ready sidecar of the newest revision, and the rollout has progressed far enough.
async fn until_ready(client: &Client, pods: usize, is_far_enough: fn(&Status) -> bool) {
    wait::until("the release", || async {
        let object = client.get_object(Kind::Sidecar, "default", "helper").await.map_err(|error| error.to_string())?;
        let Sidecar { metadata, status, .. } = object.as_document().and_then(Sidecar::read).expect("a Sidecar");
        let state = (status.observed_generation, status.updated_pods, status.ready_pods);
        if state == (metadata.generation, pods, pods) && is_far_enough(&status) { Ok(()) } else { Err(status.message) }
    })
    .await;
}

fn main_processes(cgroup: &str) -> impl Iterator<Item = kernel::Process> {
    kernel::processes_in_cgroup(cgroup).into_iter().filter(|process| process.inner_pid == 1)
}

/// The process id, the start time and the restart count of each running app, by the pod's uid.
async fn apps(client: &Client, cgroup: &str) -> Result<BTreeMap<String, (u32, u64, i32)>, Box<dyn Error>> {
    let processes: Vec<_> = main_processes(cgroup).filter(|process| process.cgroup.contains("/app.")).collect();
    let app_of = |pod: &Pod| {
        let process = processes.iter().find(|process| process.cgroup.contains(pod.uid()))?;
        let restarts = pod.status().container_statuses.first()?.restart_count;
        Some((pod.uid().to_owned(), (process.pid, process.start_ticks, restarts)))
    };
    Ok(client.list::<Pod>(&Query::namespace("default")).await?.items.iter().filter_map(app_of).collect())
}
