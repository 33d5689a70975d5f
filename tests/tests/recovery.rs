//! Kills agents, supervisors, infra containers and the control plane. Each test checks which containers restart and
//! which keep running.
//!
//! The *agent* manages a node. Each pod has a *supervisor* process, which runs its containers, and an *infra container*
//! (`pause`), which holds its namespaces.

use std::path::Path;

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::Resource;
use minipod_proto::v1::{Node, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::kernel::{self, Process, kill};
use minipod_tests::wait;

/// A pod whose init container writes a line each time it runs, and whose app containers must keep running.
const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: steady}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: marks, emptyDir: {}}]
  initContainers:
  - name: mark
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'echo run >> /marks/init']
    volumeMounts: [{name: marks, mountPath: /marks}]
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
    volumeMounts: [{name: marks, mountPath: /marks}]
  - name: other
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
";

async fn steady() -> (Cluster, Pod) {
    let nodes = vec![NodeOptions::with_memory("node", "2Gi")];
    let apiserver_flags = vec!["--node-grace=2s".to_owned()];
    let cluster = Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await;
    let created = cluster.create(pod(POD)).await;
    cluster.until_phase("steady", "Running").await;
    (cluster, created)
}

fn app_and_other(pod: &Pod) -> [Process; 2] {
    let containers = kernel::containers(pod.uid());
    ["app", "other"].map(|name| containers.get(name).unwrap_or_else(|| panic!("no {name}: {containers:#?}")).clone())
}

/// The number of times that the init container ran, and the restart counts of `app` and `other`.
async fn counts(cluster: &Cluster) -> Result<(usize, [i32; 2]), String> {
    let marks = cluster.exec("steady", "app", &["cat", "/marks/init"]).await?;
    let pod = cluster.pod("steady").await?;
    let count = |name: &str| {
        let status = pod.status().container_statuses.iter().find(|status| status.name == name);
        status.map_or(-1, |status| status.restart_count)
    };
    Ok((marks.lines().count(), [count("app"), count("other")]))
}

async fn until_counts(cluster: &Cluster, want: (usize, [i32; 2])) {
    wait::until(&format!("init runs and restart counts {want:?}"), || async {
        let found = counts(cluster).await?;
        let ready = cluster.pod("steady").await?.condition_true("Ready");
        if found == want && ready { Ok(()) } else { Err(format!("{found:?}, ready {ready}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_agent_disrupts_no_pod_and_catches_up_after_a_restart() {
    let (mut cluster, created) = steady().await;
    let before = app_and_other(&created);
    cluster.local.daemon("node").expect("it runs").kill();
    assert_eq!(app_and_other(&created), before, "containers run on without their agent");

    kill(before[1].pid);
    cluster.local.restart("node").expect("started again");
    until_counts(&cluster, (1, [0, 1])).await;
    let after = app_and_other(&created);
    assert_eq!(after[0], before[0], "app did not notice");
    assert_ne!(after[1].pid, before[1].pid, "what ended meanwhile is started again");

    cluster.delete_completely("steady").await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_control_plane_disturbs_nobody_and_goes_on_where_it_was() {
    let (mut cluster, created) = steady().await;
    let before = app_and_other(&created);
    for daemon in ["apiserver", "scheduler-0", "etcd", "apiserver"] {
        // With the embedded datastore there is no etcd process: the datastore restarts together with the API server.
        if cluster.local.daemon(daemon).is_some() {
            cluster.local.restart(daemon).expect("started again");
        }
    }

    kill(before[1].pid);
    until_counts(&cluster, (1, [0, 1])).await;
    assert_eq!(app_and_other(&created)[0], before[0], "app did not notice");

    let second = POD.replace("name: steady", "name: second");
    cluster.create(pod(&second)).await;
    cluster.until_phase("second", "Running").await;
    cluster.delete_completely("second").await;
    cluster.delete_completely("steady").await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_pause_recreates_the_sandbox_and_reruns_init_containers() {
    let (cluster, created) = steady().await;
    let processes = kernel::processes_in_cgroup(created.uid());
    let pause = processes.iter().find(|process| process.cgroup.ends_with("/pause"));
    kill(pause.unwrap_or_else(|| panic!("the pod has no pause: {processes:#?}")).pid);
    until_counts(&cluster, (2, [1, 1])).await;
    cluster.delete_completely("steady").await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_a_supervisor_kills_its_pod_and_the_pod_restarts() {
    let (cluster, created) = steady().await;
    let before = app_and_other(&created);
    let shim =
        kernel::processes_with_argument(created.uid()).into_iter().find(|p| p.command.contains("minipod-podshim"));
    kill(shim.expect("the pod has a supervisor").pid);
    until_counts(&cluster, (2, [1, 1])).await;

    let after = app_and_other(&created);
    assert!(before.iter().zip(&after).all(|(old, new)| old.pid != new.pid), "{before:#?} {after:#?}");
    let alive = kernel::processes_with_argument("sleep infinity");
    assert!(!alive.iter().any(|process| before.iter().any(|old| old.pid == process.pid)), "no orphan: {alive:#?}");

    cluster.delete_completely("steady").await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_node_and_its_pods_become_unready_but_the_pods_remain() {
    let (mut cluster, created) = steady().await;
    let before = app_and_other(&created);
    cluster.local.daemon("node").expect("it runs").pause(true);
    let node_ready = async |cluster: &Cluster, want: bool| {
        let client = cluster.client().clone();
        wait::until(&format!("node and pod to be ready: {want}"), || async {
            let node = client.get::<Node>("", "node").await.map_err(|error| error.to_string())?;
            let pod = client.get::<Pod>("default", "steady").await.map_err(|error| error.to_string())?;
            let found = (node.is_ready(), pod.condition_true("Ready"));
            if found == (want, want) { Ok(()) } else { Err(format!("node and pod: {found:?}")) }
        })
        .await;
    };
    node_ready(&cluster, false).await;

    let steady = cluster.pod("steady").await.expect("it stays");
    assert_eq!((steady.uid(), steady.status().phase.as_str()), (created.uid(), "Running"));
    cluster.local.daemon("node").expect("it runs").pause(false);
    node_ready(&cluster, true).await;
    assert_eq!(app_and_other(&created), before, "nothing was restarted");

    cluster.delete_completely("steady").await;
    cluster.local.stop().expect("taken down");
}

/// Kills the API server and the datastore, lets `change` modify the datastore's directory, and starts both again.
fn restart_with_store(cluster: &mut Cluster, change: impl FnOnce(&Path)) {
    let with_etcd = cluster.local.daemon("etcd").is_some();
    for daemon in ["apiserver", "etcd"] {
        if let Some(daemon) = cluster.local.daemon(daemon) {
            daemon.kill();
        }
    }

    let data = cluster.local.names().data();
    change(&data.join(if with_etcd { "etcd" } else { "store" }));
    if with_etcd {
        cluster.local.restart("etcd").expect("started again");
    }
    cluster.local.restart("apiserver").expect("started again");
}

async fn until_node_is(cluster: &Cluster, reason: &str) {
    wait::until(&format!("the node to be {reason}"), || async {
        let node = cluster.client().get::<Node>("", "node").await.map_err(|error| error.to_string())?;
        let ready = node.condition("Ready").cloned().unwrap_or_default();
        if ready.reason == reason { Ok(()) } else { Err(format!("{ready:?}")) }
    })
    .await;
}

/// An API server finds an empty datastore if the datastore's disk is not mounted after a reboot, or if the flag for its
/// directory is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn an_api_server_with_an_empty_store_ends_no_pod_until_the_operator_says_so() {
    let (mut cluster, created) = steady().await;
    let before = app_and_other(&created);
    let lose = |store: &Path| std::fs::rename(store, store.with_extension("away")).expect("moved away");
    let find = |store: &Path| {
        std::fs::remove_dir_all(store).expect("removed");
        std::fs::rename(store.with_extension("away"), store).expect("moved back");
    };
    restart_with_store(&mut cluster, lose);
    until_node_is(&cluster, "OtherCluster").await;
    assert_eq!(app_and_other(&created), before, "the pod runs on");
    let start = async |cluster: &Cluster| {
        let node = cluster.client().get::<Node>("", "node").await.expect("it is there");
        node.meta().annotations.get("minipod.dev/agent").cloned()
    };
    let first = start(&cluster).await;
    cluster.local.restart("node").expect("started again");
    wait::until("the next agent to register", || async {
        if start(&cluster).await == first { Err("it is the first one") } else { Ok(()) }
    })
    .await;
    until_node_is(&cluster, "OtherCluster").await;
    assert_eq!(app_and_other(&created), before, "the next agent knows it too");

    restart_with_store(&mut cluster, find);
    until_counts(&cluster, (1, [0, 0])).await;
    assert_eq!(app_and_other(&created), before, "nothing was restarted");
    let refused = cluster.minictl(&["node", "accept", "node"]);
    let error_text = text(&refused.stderr);
    assert!(!refused.status.success() && error_text.contains("belongs to this cluster already"), "{error_text}");

    restart_with_store(&mut cluster, lose);
    until_node_is(&cluster, "OtherCluster").await;
    assert_eq!(app_and_other(&created), before, "the pod runs on");
    let accepted = cluster.minictl(&["node", "accept", "node"]);
    assert!(accepted.status.success(), "{}", text(&accepted.stderr));
    cluster.assert_no_pod_leftovers(&created).await;
    until_node_is(&cluster, "AgentReady").await;
    cluster.local.stop().expect("taken down");
}

const DATABASE: &str = "apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
  containers:
  - name: db
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
    volumeMounts: [{name: data, mountPath: /data}]
";

fn copy_tree(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs").success());
}

/// Runs a command line that minictl has printed. Returns its error output if it fails.
fn run_printed(cluster: &Cluster, command: &serde_json::Value, more: &[&str]) -> Result<(), String> {
    let words: Vec<&str> =
        command.as_str().expect("a command").split(' ').skip(1).chain(more.iter().copied()).collect();
    let output = cluster.minictl(&words);
    if output.status.success() { Ok(()) } else { Err(text(&output.stderr)) }
}

fn only_orphan(cluster: &Cluster) -> serde_json::Value {
    let listed = cluster.minictl(&["volume", "orphans", "-o", "json"]);
    let listed: serde_json::Value = serde_json::from_slice(&listed.stdout).expect("JSON");
    assert_eq!(listed["items"].as_array().map(Vec::len), Some(1), "{listed}");
    listed["items"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_went_back_costs_no_pod_unasked_and_no_volume_data() {
    let mut cluster = Cluster::start(&[("node", "1Gi")]).await;
    restart_with_store(&mut cluster, |store| copy_tree(store, &store.with_extension("old")));
    until_node_is(&cluster, "AgentReady").await;
    cluster.create_all(DATABASE).await;
    let database = cluster.until_phase("db", "Running").await;
    cluster.exec("db", "db", &["sh", "-c", "echo rows > /data/table"]).await.expect("written");
    let before = kernel::containers(database.uid());

    // The next agent must know from its disk how far the history went.
    let agent = cluster.local.daemon("node").expect("the agent");
    agent.terminate();
    wait::until_true("the agent's exit", || agent.ended().is_some()).await;
    restart_with_store(&mut cluster, |store| {
        std::fs::remove_dir_all(store).expect("removed");
        copy_tree(&store.with_extension("old"), store);
    });
    cluster.local.restart("node").expect("started again");
    let problems = cluster.until_output_has(&["problems"], "such as pod default/db").await;
    assert!(problems.contains("DatastoreWentBack"), "{problems}");
    assert_eq!(kernel::containers(database.uid()), before, "the pod runs on");

    let orphan = only_orphan(&cluster);
    assert_eq!((orphan["name"].as_str(), orphan["inUse"].as_bool()), (Some("db"), Some(true)));
    let refused = run_printed(&cluster, &orphan["removeCommand"], &["--yes"]).expect_err("the node waits");
    assert!(refused.contains("changes no volume or image"), "{refused}");

    assert!(cluster.minictl(&["node", "accept", "--all"]).status.success());
    assert!(text(&cluster.minictl(&["store", "reopen"]).stdout).contains("open again"), "accepting must close");
    cluster.assert_no_pod_leftovers(&database).await;
    cluster.create_all(DATABASE).await;
    cluster.until_output_has(&["problems"], "ClaimStartedEmpty").await;
    cluster.delete_completely("db").await;

    let orphan = only_orphan(&cluster);
    run_printed(&cluster, &orphan["importCommand"], &[]).expect("imported");
    run_printed(&cluster, &orphan["removeCommand"], &["--yes"]).expect("deleted");
    assert!(!Path::new(orphan["path"].as_str().expect("a path")).exists());

    cluster.create(pod(DATABASE.split_once("---\n").expect("two objects").1)).await;
    cluster.until_phase("db", "Running").await;
    assert_eq!(cluster.exec("db", "db", &["cat", "/data/table"]).await.expect("read"), "rows\n");
    cluster.local.stop().expect("taken down");
}
