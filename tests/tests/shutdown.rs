//! Tests the shutdown of a node's machine without systemd: the agent gets SIGPWR. `install/main.rs` shuts machines down
//! with the real systemd units. A "movable" pod has failover enabled: it is replaced on another node, and runs only
//! while its node holds a lease.

use std::path::Path;
use std::process::Command;

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Resource, node_loss};
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::{kernel, wait};

/// A pod on the node `a` that logs its start, its preStop hook and SIGTERM in the file `notes` of `dir`. After SIGTERM
/// it runs the script `on_term`. `spec` has extra lines for its spec.
fn noting(dir: &Path, name: &str, on_term: &str, spec: &str) -> Pod {
    let note = |what: &str| format!("echo {name} {what} >>/dir/notes");
    pod(&format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeName: a
  volumes: [{{name: dir, hostPath: {{path: {}}}}}]
  containers:
    - name: app
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "trap '{}; {on_term}' TERM; {}; while true; do sleep 1d & wait; done"]
      lifecycle: {{preStop: {{exec: {{command: [sh, -c, "{}"]}}}}}}
      volumeMounts: [{{name: dir, mountPath: /dir}}]
  {spec}
"#,
        dir.display(),
        note("TERM"),
        note("start"),
        note("preStop"),
    ))
}

fn movable(mut pod: Pod) -> Pod {
    pod.meta_mut().annotations.insert(node_loss::ANNOTATION.into(), node_loss::MOVE.into());
    pod
}

/// Waits until the file `notes` contains this line, and returns all lines.
async fn until_noted(dir: &Path, line: &str) -> Vec<String> {
    wait::until(line, || async {
        let notes = std::fs::read_to_string(dir.join("notes")).unwrap_or_default();
        if notes.contains(line) { Ok(notes.lines().map(str::to_owned).collect()) } else { Err(notes) }
    })
    .await
}

async fn start(cluster: &Cluster, dir: &Path, pod: Pod) -> Pod {
    let name = cluster.create(pod).await.name().to_owned();
    until_noted(dir, &format!("{name} start")).await;
    cluster.until_phase(&name, "Running").await
}

async fn until_says(cluster: &Cluster, arguments: &[&str], part: &str) {
    wait::until(&format!("minictl {arguments:?} to say {part:?}"), || async {
        let output = text(&cluster.minictl(arguments).stdout);
        if output.contains(part) { Ok(()) } else { Err(output) }
    })
    .await;
}

async fn cluster_with(shutdown_flags: &[&str]) -> Cluster {
    let flags = shutdown_flags.iter().map(|&flag| flag.to_owned()).collect();
    let nodes =
        vec![NodeOptions { flags, ..NodeOptions::with_memory("a", "1Gi") }, NodeOptions::with_memory("b", "1Gi")];
    // No node counts as lost during a test, so only the shutdown can move a pod.
    let apiserver_flags = vec!["--node-grace=1h".to_owned()];
    Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await
}

fn announce_shutdown(cluster: &mut Cluster, node: &str) {
    let agent = cluster.local.daemon(node).expect("an agent").pid().to_string();
    assert!(Command::new("kill").args(["-s", "PWR", &agent]).status().expect("kill").success());
}

async fn until_agent_ends(cluster: &mut Cluster, node: &str) {
    let agent = cluster.local.daemon(node).expect("an agent");
    let how = wait::until("the agent to end", || std::future::ready(agent.ended().ok_or("it runs"))).await;
    assert_eq!(how, "exit status: 0");
}

/// The reason and the exit code of the last run of the pod's container, and its number of restarts.
fn last_end(pod: &Pod) -> (String, i32, i32) {
    let app = &pod.status().container_statuses[0];
    let ended = app.last_state.clone().and_then(|last| last.terminated).expect("a run has ended");
    (ended.reason, ended.exit_code, app.restart_count)
}

#[tokio::test]
async fn pods_end_in_order_and_move_or_wait_for_their_node() {
    let mut cluster = cluster_with(&["--shutdown-grace-period=1h"]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    // These two pods exit when the test creates the file `go`.
    let waits = "until [ -e /dir/go ]; do sleep 0.1; done; exit 0";
    let long = "terminationGracePeriodSeconds: 600";
    let patient = "tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 3600}]";
    let slow = start(&cluster, dir, noting(dir, "slow", waits, long)).await;
    let failover_pod = start(&cluster, dir, movable(noting(dir, "mover", waits, long))).await;
    let mut stayers = vec![slow];
    for pod in [
        noting(dir, "critical", "exit 0", "priorityClassName: system-node-critical"),
        noting(dir, "job", "exit 0", "restartPolicy: OnFailure"),
        movable(noting(dir, "patient", "exit 0", patient)),
    ] {
        stayers.push(start(&cluster, dir, pod).await);
    }
    let once = start(&cluster, dir, noting(dir, "once", "exit 0", "restartPolicy: Never")).await;

    announce_shutdown(&mut cluster, "a");
    until_noted(dir, "slow TERM").await;
    until_noted(dir, "mover TERM").await;
    until_says(&cluster, &["describe", "node", "a"], "the node takes no new pods").await;
    let late = cluster.create(noting(dir, "late", "exit 0", "")).await;
    until_says(&cluster, &["why", "late"], "NodeShutdown: the node starts no container").await;
    until_says(&cluster, &["why", "mover"], "made anew for another node when its containers have surely ended").await;
    until_says(&cluster, &["why", "mover"], "NodeShutdown: the node shuts down: the pod's containers have 600 s").await;
    let failed = cluster.until_phase("once", "Failed").await;
    assert_eq!(failed.status().reason, "Terminated");
    // SIGTERM does not interrupt the shutdown. The failover pod still runs, so it must not be replaced yet.
    cluster.local.daemon("a").expect("an agent").terminate();
    let ending = cluster.pod("mover").await.expect("the pod");
    assert_eq!((ending.uid(), ending.condition_true("Ready")), (failover_pod.uid(), false));
    assert!(cluster.pod("critical").await.expect("the pod").condition_true("Ready"));

    std::fs::write(dir.join("go"), "").expect("a file");
    cluster.until_moved(&failover_pod).await;
    until_agent_ends(&mut cluster, "a").await;
    let mut notes = until_noted(dir, "critical TERM").await;
    notes.retain(|line| !line.ends_with("start"));
    assert_eq!(notes[notes.len() - 2..], ["critical preStop", "critical TERM"], "{notes:?}");
    for pod in stayers.iter().chain([&once, &failover_pod]) {
        let own: Vec<&str> = notes.iter().filter_map(|line| line.strip_prefix(pod.name())).collect();
        assert_eq!(own, [" preStop", " TERM"], "{}", pod.name());
        assert_eq!(kernel::processes_in_cgroup(pod.uid()), [], "{}", pod.name());
    }
    until_says(&cluster, &["why", "job"], "the pod waits for its node, or for minictl node remove a").await;
    until_says(&cluster, &["why", "patient"], "as long as it tolerates").await;
    until_says(&cluster, &["get", "pod", "job"], "NodeShutdown").await;
    assert!(!std::fs::read_to_string(dir.join("notes")).expect("notes").contains("late"));

    cluster.local.restart("a").expect("started again");
    for pod in &stayers {
        let again = cluster.until_phase(pod.name(), "Running").await;
        assert_eq!((again.uid(), last_end(&again)), (pod.uid(), ("NodeShutdown".to_owned(), 0, 1)), "{}", pod.name());
    }
    cluster.until_phase(late.name(), "Running").await;
    cluster.until_phase("once", "Failed").await;
    cluster.assert_no_pod_leftovers(&failover_pod).await;
    until_says(&cluster, &["describe", "node", "a"], "connected again after the shutdown").await;
}

#[tokio::test]
async fn the_shutdown_waits_neither_for_long_grace_periods_nor_for_an_api_server() {
    let mut cluster = cluster_with(&["--shutdown-grace-period=3s"]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let long = "terminationGracePeriodSeconds: 3600";
    let deaf = start(&cluster, dir, movable(noting(dir, "deaf", "true", long))).await;

    // A node without pods has no report that an API server acknowledges.
    announce_shutdown(&mut cluster, "b");
    until_agent_ends(&mut cluster, "b").await;
    assert!(node_loss::is_shut_down(&cluster.client().get::<Node>("", "b").await.expect("the node")));

    cluster.local.daemon("apiserver").expect("it runs").kill();
    announce_shutdown(&mut cluster, "a");
    until_agent_ends(&mut cluster, "a").await;
    assert_eq!(kernel::processes_in_cgroup(deaf.uid()), []);

    // The agent cannot know whether its report has moved the pod. So the next agent must not use the old lease, which
    // would last for an hour.
    cluster.local.restart("a").expect("started again");
    let stays_stopped = || async { kernel::containers(deaf.uid()).is_empty().then_some(()).ok_or("it runs") };
    wait::stays("the pod's rest", std::time::Duration::from_secs(3), stays_stopped).await;
    cluster.local.restart("apiserver").expect("started again");
    let again = wait::until("the pod to run again", || async {
        let pod = cluster.pod("deaf").await?;
        if pod.status().container_statuses[0].restart_count > 0 { Ok(pod) } else { Err(format!("{:?}", pod.status())) }
    })
    .await;
    assert_eq!((again.uid(), last_end(&again)), (deaf.uid(), ("NodeShutdown".to_owned(), 137, 1)));
}
