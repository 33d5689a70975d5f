//! Chaos faults that kill pod processes, including the pod supervisor (shim), or whole nodes.

use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::{cluster, kernel, wait};

use crate::disruptions::{Disruption, PodProcess};
use crate::pods::{self, Template};
use crate::run::Run;

/// Waits until a pod is ready with these start markers (each container records its name when it starts), and with these
/// restart counts of its sidecar and its app.
async fn until_restarted(run: &Run, name: &str, marks: &str, restarts: [i32; 2]) -> Pod {
    wait::until(&format!("{name} to have the marks {marks:?} and the restart counts {restarts:?}"), || async {
        let pod = run.cluster.pod(name).await?;
        let statuses = || pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
        let count = |name| statuses().find(|status| status.name == name).map_or(0, |status| status.restart_count);
        let found = (run.marks(&pod).join(" "), [count("side"), count("app")], pod.condition_true("Ready"));
        if found == (marks.to_owned(), restarts, true) { Ok(pod) } else { Err(format!("{found:?}")) }
    })
    .await
}

/// The pod gets a new sandbox, and reruns its init containers. Its old processes exit.
async fn loses_its_sandbox(run: &mut Run, node: &str, disruption: &Disruption) {
    let name = pods::pinned_pod_of(node);
    let before = kernel::processes_in_cgroup(run.baseline.pod(&name).uid());
    run.inject(disruption);
    run.heal();
    let pinned_pod = until_restarted(run, &name, "first second app first second app", [1, 1]).await;
    let after = kernel::processes_in_cgroup(pinned_pod.uid());
    assert!(before.iter().all(|old| !after.contains(old)), "O: old processes run on: {before:#?} {after:#?}");
}

pub async fn kill_supervisor(run: &mut Run) {
    let node = run.any_node();
    loses_its_sandbox(run, &node, &Disruption::KillInKeeper(node.clone(), PodProcess::Supervisor)).await;
}

pub async fn kill_pause(run: &mut Run) {
    let node = run.any_node();
    loses_its_sandbox(run, &node, &Disruption::KillInKeeper(node.clone(), PodProcess::Pause)).await;
}

/// The agent removes what the pods have left on the disk, and starts them again.
pub async fn reboot_node(run: &mut Run) {
    let node = run.any_node();
    run.launch(&Template::new("once").on(&node).with("restartPolicy: Never")).await;
    loses_its_sandbox(run, &node, &Disruption::PowerOff(node.clone())).await;
    run.cluster.until_phase("once", "Failed").await;
}

/// Only the sidecar starts again.
pub async fn kill_sidecar(run: &mut Run) {
    let node = run.any_node();
    let pinned_pod = run.baseline.pod(&pods::pinned_pod_of(&node));
    let app = || kernel::containers(pinned_pod.uid()).get("app").map(|app| (app.pid, app.start_ticks));
    let before = app().expect("the app runs");
    run.inject(&Disruption::KillInKeeper(node, PodProcess::Sidecar));
    until_restarted(run, pinned_pod.name(), "first second app", [1, 0]).await;
    assert_eq!(app(), Some(before), "A: the app's process");
}

/// The second init container is killed, with some seeds together with the agent. The first one does not run again.
pub async fn kill_during_init(run: &mut Run) {
    let node = run.any_node();
    let pod = run.create(&pods::waiting_in_init("slow").bound_to(&node)).await;
    let second = || kernel::containers(pod.uid()).get("second").map(|process| process.pid);
    wait::until_true("the second init container to run", || second().is_some()).await;
    let killed = second();
    if run.rng.bool() {
        run.inject(&Disruption::Kill(node));
    }

    run.journal.note("STRIKE SIGKILL for the second init container");
    kernel::kill(killed.expect("it waits"));
    run.heal();
    wait::until_true("it to run again", || second().is_some_and(|pid| Some(pid) != killed)).await;
    std::fs::write(run.marks_dir(&pod).join("go"), "").expect("written");
    until_restarted(run, "slow", "first second app", [0, 0]).await;
}

/// The kernel kills an app at its memory limit, and then an agent at a limit that the test sets.
pub async fn out_of_memory(run: &mut Run) {
    let node = run.any_node();
    let hungry = Template {
        app: "exec tail /dev/zero".to_owned(),
        resources: "limits: {memory: 32Mi}".to_owned(),
        ..Template::new("hungry")
    };
    run.create(&hungry.on(&node).with("restartPolicy: Never")).await;
    let status = run.cluster.until_phase("hungry", "Failed").await.status().container_statuses[0].clone();
    let reason = status.state.and_then(|state| state.terminated).map(|ended| ended.reason);
    assert_eq!(reason.as_deref(), Some("OOMKilled"));

    // The background load pauses, because the supervisors of new pods would start in the agent's cgroup and share its
    // limit.
    let _paused = std::sync::Arc::clone(&run.load.writers).write_owned().await;
    crate::invariants::converged(run).await;
    let (hierarchy, limit) = match Path::new("/sys/fs/cgroup/memory") {
        version_1 if version_1.is_dir() => (version_1, "memory.limit_in_bytes"),
        _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
    };
    // Cluster teardown removes this cgroup, because it is named like a node's cgroup.
    let cgroup = hierarchy.join(run.slot().node_cgroup(99));
    std::fs::create_dir(&cgroup).expect("a cgroup");
    std::fs::write(cgroup.join(limit), "65536").expect("a limit");
    for no_swap in ["memory.swappiness", "memory.swap.max"] {
        // Each cgroup version has one of these files at most.
        let _ = std::fs::write(cgroup.join(no_swap), "0");
    }
    run.journal.note(format_args!("STRIKE a memory limit for the agent of {node}"));
    std::fs::write(cgroup.join("cgroup.procs"), run.daemon(&node).pid().to_string()).expect("the agent joins");
    // Loading an image makes the agent allocate memory. The command fails when the agent dies.
    run.cluster.minictl(&["image", "load", &cluster::image("toolbox").to_string_lossy()]);
    let (how, _) = run.until_ended(&node).await;
    assert!(how.contains("SIGKILL"), "{how}");
}
