//! The `density` benchmark: starts up to a thousand pods on one node, measures their idle cost, and deletes them.

use std::time::{Duration, Instant};

use minipod_client::{ChangeKind, DeleteOptions, Query};
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::pod;
use minipod_tests::kernel;

use crate::pods::{delete, dense_node, run_concurrently, start_one};
use crate::{TICKS_PER_S, print_measurement};

/// The time over which `density` measures the CPU use of the idle agent.
const IDLE_PERIOD: Duration = Duration::from_secs(20);

pub async fn run(pods: usize, volumes: &str) -> Result<(), String> {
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
