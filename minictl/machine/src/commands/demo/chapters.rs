//! The chapters of `minictl demo`, a guided tour. Each runs an example and verifies the behaviour that it demonstrates.

use minictl_core::container_states::{status_of, terminated_state};
use minictl_core::error::CliError;
use minictl_core::why::view::pod::why;
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use rustix::process::{Pid, Signal, kill_process};

use super::processes;
use super::runner::DemoRunner;

/// Four containers form one application. When one of them is killed, only that one restarts.
pub async fn helloworld(runner: &DemoRunner) -> Result<(), CliError> {
    let claim = "Four containers work together over localhost, a unix socket and a shared volume.\n\
                 When one of them is killed, it alone starts again.";
    runner.chapter("helloworld: one pod of four containers", claim).await;
    let pod = runner.apply("helloworld.yaml").await?;
    runner.until_ready("helloworld").await?;
    let parts = ["hello from api to request", "compute: 2 * 2 = 4"];
    let journal = runner.until_logged("helloworld", "log", &parts).await?;
    runner.say("minictl logs helloworld -c log");
    runner.quote(&journal);

    let before = processes::of_pod(pod.uid());
    for (name, (pid, _)) in &before {
        runner.say(&format!("{name}: PID {pid} on this machine, PID 1 in its container"));
    }
    let Some((pid, _)) = before.get("main").copied() else {
        return runner.prove("main has a process", false, &format!("{before:?}"));
    };
    runner.say(&format!("kill -9 {pid}"));
    let killed = i32::try_from(pid).ok().and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::KILL));
    runner.prove("main can be killed", killed == Some(Ok(())), &format!("{killed:?}"))?;
    let again = |pod: &Pod| status_of(pod, "main").is_some_and(|main| main.restart_count == 1 && main.ready);
    runner.until("helloworld", "main runs again", again).await?;
    let after = processes::of_pod(pod.uid());
    let same =
        before.iter().filter(|(name, _)| *name != "main").all(|(name, process)| after.get(name) == Some(process));
    let claim = "api, compute and log kept their PIDs and start times; main has a new one";
    let new = after.get("main").is_some_and(|main| *main != (pid, 0) && before.get("main") != Some(main));
    runner.prove(claim, same && new, &format!("before {before:?}, after {after:?}"))?;
    runner.delete("helloworld").await
}

/// The scheduler places a pod as a whole.
pub async fn co_scheduling(runner: &DemoRunner) -> Result<(), CliError> {
    let claim = "The app needs 1Gi, its log collector 512Mi: together they fit on node-b (2Gi) and not on node-a (1.25Gi).\n\
                 A scheduler that placed containers one by one could put the app on node-a and be stuck.";
    runner.chapter("co-scheduling: a pod is placed as a whole", claim).await;
    runner.apply("co-scheduling.yaml").await?;
    let pod = runner.until_ready("co-scheduling").await?;
    let node = pod.node_name().unwrap_or("no node");
    runner.prove("it is on node-b, whole", node == "node-b", node)?;
    runner.delete("co-scheduling").await?;

    runner.pause_for_reading().await;
    runner.say("now node-b is filled with a pod of 1Gi, and the same pod comes again");
    runner.create(FILLER).await?;
    runner.until_ready("filler").await?;
    runner.apply("co-scheduling.yaml").await?;
    let is_refused =
        |pod: &Pod| pod.condition("PodScheduled").is_some_and(|condition| condition.reason == "Unschedulable");
    let pending = runner.until("co-scheduling", "the scheduler says why it waits", is_refused).await?;
    runner.say("minictl why co-scheduling");
    let reasons = why(&pending, None, &runner.events(&pending).await?, minipod_clock::now().into());
    runner.quote(&reasons);
    let both = ["node-a", "node-b"].iter().all(|node| reasons.contains(node));
    runner.prove("the shortfall of every node is told", both, &reasons)?;
    runner.prove("nothing of it is anywhere", pending.node_name().is_none(), &format!("{:?}", pending.node_name()))?;
    runner.delete("filler").await?;
    let running = runner.until_ready("co-scheduling").await?;
    let node = running.node_name().unwrap_or("no node");
    runner.prove("with room again it runs on node-b, and nobody had to ask", node == "node-b", node)?;
    runner.delete("co-scheduling").await
}

/// A pod that requests half of node-b's memory. Its nodeSelector puts it on node-b.
const FILLER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: filler, namespace: default}
spec:
  terminationGracePeriodSeconds: 0
  nodeSelector: {kubernetes.io/hostname: node-b}
  containers:
  - name: sleep
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, infinity]
    resources: {requests: {memory: 1Gi}, limits: {memory: 1Gi}}
";

/// The containers of a pod share volumes and the network.
pub async fn shared_data(runner: &DemoRunner) -> Result<(), CliError> {
    let claim = "Two containers, one volume, one network: same interface, address and MAC.\n\
                 Their root file systems and process trees are their own.";
    runner.chapter("shared-data: what containers share, and what not", claim).await;
    runner.apply("shared-data.yaml").await?;
    runner.until_ready("shared-data").await?;
    runner.until_logged("shared-data", "writer", &["hello from the writer"]).await?;

    for (command, shared) in [
        (&["ip", "-o", "link", "show", "eth0"][..], true),
        (&["ip", "-o", "-4", "addr", "show", "eth0"], true),
        (&["wget", "-q", "-O", "-", "http://127.0.0.1/"], true),
        (&["cat", "/who-am-i"], false),
    ] {
        let mut responses = Vec::new();
        for container in ["reader", "writer"] {
            let (code, output) = runner.exec("shared-data", container, command).await?;
            runner.prove(&format!("{:?} works in {container}", command.join(" ")), code == 0, &output)?;
            runner.quote(&output);
            responses.push(output);
        }

        let same = responses.windows(2).all(|pair| pair.first() == pair.last());
        let claim = if shared { "both see the same" } else { "each has its own" };
        runner.prove(claim, same == shared, &format!("{responses:?}"))?;
    }

    runner.delete("shared-data").await
}

/// Init containers run in order.
pub async fn init_order(runner: &DemoRunner) -> Result<(), CliError> {
    let claim = "Three init containers, one after the other; the second fails at its first attempt and holds up the rest\n\
                 until it has recovered. Then, and only then, the app starts.";
    runner.chapter("init-order: before the app starts", claim).await;
    runner.apply("init-order.yaml").await?;
    let pod = runner.until_ready("init-order").await?;
    let log = runner.until_logged("init-order", "app", &["app: started after"]).await?;
    runner.quote(&log);
    runner.prove("the order is that of the manifest", log.contains("first second third"), &log)?;

    let restarts: Vec<i32> = ["first", "second", "third"]
        .iter()
        .map(|name| status_of(&pod, name).map_or(-1, |status| status.restart_count))
        .collect();
    runner.prove("only the second ran twice", restarts == [0, 1, 0], &format!("restarts {restarts:?}"))?;
    runner.delete("init-order").await
}

/// A sidecar starts before the app and stops after it.
pub async fn sidecar(runner: &DemoRunner) -> Result<(), CliError> {
    let claim = "A log collector as a sidecar: started before the app, ended after it, and it does not hold a finished pod open.";
    runner.chapter("sidecar: around the app", claim).await;
    runner.apply("sidecar.yaml").await?;
    let done = runner.until("sidecar", "the pod has succeeded", Pod::is_terminal).await?;
    runner.prove("the pod has succeeded", done.status().phase == "Succeeded", &done.status().phase)?;

    let log = runner.logs("sidecar", "log-collector").await?;
    runner.quote(&log);
    runner.prove("the last line was collected", log.contains("app: line 5 of 5"), &log)?;
    let times = |name: &str| {
        let ended = terminated_state(status_of(&done, name)?)?;
        Some((ended.started_at?.unix_ms(), ended.finished_at?.unix_ms()))
    };
    let app = times("app");
    let collector = times("log-collector");
    let around =
        matches!((app, collector), (Some(app), Some(collector)) if collector.0 <= app.0 && collector.1 >= app.1);
    runner.prove(
        "it was there before the app and after it",
        around,
        &format!("app {app:?}, collector {collector:?}"),
    )?;
    runner.delete("sidecar").await
}
