//! Tests eviction: pods that exceed their disk limits, and nodes that run out of memory or disk. The tests check which
//! pods the agent evicts or rejects, and the messages.

mod container;
mod small_nodes;

use self::container::Container;
use crate::support::*;
use minipod_proto::v1::{NodeStatus, Pod, PodStatus, ResourceRequirements};
use nix::sys::signal::Signal;

const FAST_HOUSEKEEPING: &str = "--housekeeping-interval-ms=300";
const NO_GRACE: &str = "--eviction-max-pod-grace-period=0";
/// Keeps 20 MiB of memory in the background, and prints `holding` once it has them.
const HOLD_MEMORY: &str = "dd if=/dev/zero bs=20M count=1 | (head -c 1 >/dev/null; echo holding; sleep 1000) &";

async fn node(flags: &[&str]) -> Node {
    let mut node = Node::new().await;
    node.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    node.start(&[]);
    node
}

async fn wait_evicted(node: &Node, uid: &str) -> PodStatus {
    let status = node.wait(uid, "Failed", |status| status.phase == "Failed").await;
    assert_eq!(status.reason, "Evicted", "{status:#?}");
    let condition = status.conditions.iter().find(|condition| condition.r#type == "DisruptionTarget");
    let condition = condition.unwrap_or_else(|| panic!("{status:#?}"));
    assert_eq!((condition.reason.as_str(), &condition.message), ("TerminationByKubelet", &status.message));
    node.wait_event(uid, "Evicted").await;
    status
}

/// Sets a threshold at which the node is always under memory pressure, because some memory is always in use.
fn make_memory_short(node: &mut Node) {
    node.flags.retain(|flag| flag != "--eviction-hard=");
    node.flags.push("--eviction-hard=memory.available<100%".to_owned());
}

async fn wait_memory_pressure(node: &Node, status: impl Fn() -> Option<NodeStatus>) {
    let has_pressure = || {
        let short = status()?.conditions.into_iter().find(|condition| condition.r#type == "MemoryPressure")?;
        (short.status == "True").then_some(())
    };
    node.api.wait_for("MemoryPressure", has_pressure, || format!("{:?}", status())).await;
}

fn set_disk_limit(pod: &mut Pod, container: usize, amount: &str) {
    let limits = [("ephemeral-storage".to_owned(), amount.to_owned())].into();
    let resources = ResourceRequirements { limits, ..ResourceRequirements::default() };
    pod.spec_mut().containers[container].resources = Some(resources);
}

#[test]
fn only_pods_that_use_too_much_disk_are_evicted() {
    on_a_node(|| async {
        let node = node(&[FAST_HOUSEKEEPING, NO_GRACE]).await;
        // Writes files until the pod is evicted. The pod `calm` below stops at 4 MiB.
        let fill =
            |prefix: &str| format!("i=0; while :; do head -c 1m /dev/zero > {prefix}.$i; i=$((i+1)); sleep 0.05; done");
        let mut volume = scripts("uid-volume", "Always", 30, &[("a:app", &fill("/v/f")), ("a:other", "sleep 1000")]);
        volume.spec_mut().volumes[0].empty_dir.get_or_insert_default().size_limit = "6Mi".into();

        let mut layer = scripts("uid-layer", "Always", 30, &[("a:app", &fill("/f")), ("a:other", "sleep 1000")]);
        set_disk_limit(&mut layer, 0, "6Mi");
        set_disk_limit(&mut layer, 1, "64Mi");
        let mut talker = scripts(
            "uid-talker",
            "Always",
            30,
            &[("a:app", "while :; do head -c 1m /dev/zero | tr '\\0' x; echo; sleep 0.05; done")],
        );
        set_disk_limit(&mut talker, 0, "6Mi");

        let mut calm = scripts(
            "uid-calm",
            "Always",
            1,
            &[("a:app", "head -c 4m /dev/zero > /v/f; head -c 4m /dev/zero > /f; sleep 1000")],
        );
        calm.spec_mut().volumes[0].empty_dir.get_or_insert_default().size_limit = "6Mi".into();
        set_disk_limit(&mut calm, 0, "12Mi");
        for pod in [volume, layer, talker, calm] {
            node.api.put(pod).await;
        }

        let status = wait_evicted(&node, "uid-volume").await;
        assert_eq!(status.message, "Usage of EmptyDir volume \"v\" exceeds the limit \"6Mi\". ");
        let status = wait_evicted(&node, "uid-layer").await;
        assert_eq!(status.message, "Container app exceeded its local ephemeral storage limit \"6Mi\". ");

        let status = wait_evicted(&node, "uid-talker").await;
        assert_eq!(status.message, "Pod ephemeral local storage usage exceeds the total limit of containers 6Mi. ");

        // The agent must remove the data of evicted pods. The pods themselves stay until they are deleted.
        for uid in ["uid-volume", "uid-layer"] {
            let data = node.data_dir().join("pods").join(uid);
            let gone = || (!data.exists()).then_some(());
            node.api.wait_for("the end of its data", gone, || format!("{} is there", data.display())).await;
        }

        let calm = node.wait_running("uid-calm").await;
        assert_eq!(container(&calm, "app").restart_count, 0);
        for uid in ["uid-volume", "uid-layer", "uid-talker", "uid-calm"] {
            node.api.delete(uid, 1).await;
            node.wait_finished(uid).await;
        }
        for uid in ["uid-volume", "uid-layer", "uid-talker", "uid-calm"] {
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn memory_pressure_evicts_pods_above_their_requests() {
    on_a_node(|| async {
        let _container = Container::enter();
        let mut node = Node::with_agent().await;
        let with_request = |uid: &str, memory: &str, priority: i32| {
            let mut pod = scripts(uid, "Always", 30, &[("a:app", &format!("{HOLD_MEMORY} wait"))]);
            pod.spec_mut().priority = Some(priority);
            let requests = [("memory".to_owned(), memory.to_owned())].into();
            let resources = ResourceRequirements { requests, ..ResourceRequirements::default() };
            pod.spec_mut().containers[0].resources = Some(resources);
            pod
        };

        // All pods are running before the memory pressure begins, so that only the rules decide the order of eviction.
        for pod in [
            with_request("uid-modest", "512Mi", 0),
            with_request("uid-over", "4Ki", 100),
            with_request("uid-critical", "4Ki", 2_000_000_000),
        ] {
            node.api.put(pod).await;
        }

        for uid in ["uid-modest", "uid-over", "uid-critical"] {
            node.wait_log(uid, "app", "holding").await;
        }

        node.end(Signal::SIGTERM);
        // The interval is long, so that the new agent has adopted the pods before its first check.
        node.flags.push("--housekeeping-interval-ms=15000".to_owned());
        // The threshold leaves room for one of the three pods.
        node.flags.retain(|flag| flag != "--eviction-hard=");
        node.flags.extend(["--eviction-hard=memory.available<226Mi", NO_GRACE].map(str::to_owned));
        node.start(&[]);

        let first = wait_evicted(&node, "uid-over").await;
        let start = "The node was low on resource: memory. Threshold quantity: ";
        assert!(first.message.starts_with(start), "{}", first.message);
        assert!(
            first.message.contains("Container app was using ") && first.message.contains("request is 4Ki"),
            "{}",
            first.message
        );

        let modest = node.api.status("uid-modest").expect("known");
        assert_eq!(modest.phase, "Running", "one pod at a time, and this one keeps to its request");
        let second = wait_evicted(&node, "uid-modest").await;
        assert!(!second.message.contains("Container app"), "{}", second.message);

        wait_memory_pressure(&node, || node.api.latest_node_status()).await;
        assert_eq!(node.api.status("uid-critical").expect("known").phase, "Running");
        for uid in ["uid-modest", "uid-over", "uid-critical"] {
            node.api.delete(uid, 1).await;
            node.wait_finished(uid).await;
        }
        for uid in ["uid-modest", "uid-over", "uid-critical"] {
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn memory_pressure_is_reported_after_registration() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        make_memory_short(&mut node);
        node.start(&[]);
        // A new node reports once its network is ready.
        wait_memory_pressure(&node, || node.api.node_status()).await;
    });
}

#[test]
fn a_node_under_pressure_restricts_admission_and_keeps_its_pods() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let idle_pod = |uid: &str| scripts(uid, "Always", 0, &[("a:app", "sleep 1000")]);
        node.api.put(idle_pod("uid-admit-early")).await;
        node.wait_running("uid-admit-early").await;
        let before = node.processes("uid-admit-early");
        node.end(Signal::SIGTERM);

        // The agent checks at its start and then not again during this test, so it evicts no pod.
        node.flags.push("--housekeeping-interval-ms=3600000".to_owned());
        make_memory_short(&mut node);
        node.start(&[]);
        let mut with_request = idle_pod("uid-admit-asks");
        let requests = [("memory".to_owned(), "4Ki".to_owned())].into();
        with_request.spec_mut().containers[0].resources =
            Some(ResourceRequirements { requests, ..ResourceRequirements::default() });

        let mut critical = idle_pod("uid-admit-critical");
        critical.spec_mut().priority = Some(2_000_000_000);
        for pod in [idle_pod("uid-admit-plain"), with_request, critical] {
            node.api.put(pod).await;
        }

        wait_refused(&node, "uid-admit-plain", "MemoryPressure").await;
        for uid in ["uid-admit-asks", "uid-admit-critical"] {
            node.wait_running(uid).await;
        }

        // All pods use the disk, so under disk pressure the agent also rejects a pod with memory requests.
        node.end(Signal::SIGTERM);
        node.flags.push("--eviction-soft=nodefs.available<100%".to_owned());
        node.flags.push("--eviction-soft-grace-period=nodefs.available=1h".to_owned());
        node.start(&[]);

        let mut late = idle_pod("uid-admit-late");
        late.spec_mut().containers[0].resources = requirements("1", "64Mi");
        node.api.put(late).await;
        wait_refused(&node, "uid-admit-late", "MemoryPressure DiskPressure").await;

        // The agent must not evict pods that were already running when it started.
        for uid in ["uid-admit-early", "uid-admit-asks", "uid-admit-critical"] {
            assert_eq!(node.api.status(uid).expect("known").phase, "Running", "{uid}");
        }

        assert_eq!(node.processes("uid-admit-early"), before);
        // These uids are used only here, because other tests of this binary search all processes for their own uids.
        let all = ["uid-admit-early", "uid-admit-plain", "uid-admit-asks", "uid-admit-critical", "uid-admit-late"];
        for uid in all {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
        }
        for uid in all {
            node.wait_gone(uid).await;
        }
    });
}

/// Checks that the agent rejected the pod, with the same message as the kubelet, and created nothing for it.
async fn wait_refused(node: &Node, uid: &str, conditions: &str) {
    let status = node.wait(uid, "the refusal", |status| status.phase == "Failed").await;
    let message = format!("Pod was rejected: The node had condition: [{conditions}]. ");
    assert_eq!((status.reason.as_str(), status.message), ("Evicted", message));
    assert!(!status.conditions.iter().any(|condition| condition.r#type == "DisruptionTarget"), "it was never here");
    node.wait_event(uid, "Evicted").await;
    assert!(!node.api.events(uid).iter().any(|reason| ["Pulled", "Created", "Started"].contains(&reason.as_str())));
    assert!(!node.run_dir().join("pods").join(uid).exists());
}

#[test]
fn invalid_thresholds_are_rejected_at_startup() {
    for (flags, part) in [
        (&["--eviction-soft=memory.available<1Gi"][..], "--eviction-soft-grace-period: memory.available is missing"),
        (&["--eviction-hard=disk<1Gi"], "want one of memory.available"),
    ] {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_minipod-nodeagent"));
        command.arg(format!("--run-dir={}", dir.path().join("run").display()));
        command.arg(format!("--data-dir={}", dir.path().join("data").display()));
        command.arg(format!("--podshim={}", binary("minipod-podshim").display()));
        command.arg(format!("--pause={}", binary("minipod-pause").display()));
        let output = command.args(flags).output().expect("run the agent");
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(part), "{text}");
    }
}

#[test]
fn no_pod_is_evicted_while_another_is_still_terminating() {
    on_a_node(|| async {
        let _container = Container::enter();
        let mut node = Node::with_agent().await;
        // Runs until the end of its grace period, and logs the time at which it got the signal.
        let slow = "trap 'echo told $(cut -d\" \" -f1 /proc/uptime)' TERM; while :; do sleep 0.05; done";
        let slow = format!("{HOLD_MEMORY} {slow}");
        let uids = ["uid-ends-first", "uid-ends-second"];
        for (uid, priority) in uids.iter().zip([0, 100]) {
            let mut pod = scripts(uid, "Always", 30, &[("a:app", &slow)]);
            pod.spec_mut().priority = Some(priority);
            node.api.put(pod).await;
        }

        for uid in uids {
            node.wait_log(uid, "app", "holding").await;
        }

        node.end(Signal::SIGTERM);
        // This threshold leaves room for neither pod.
        let soft = ["--eviction-soft=memory.available<246Mi", "--eviction-soft-grace-period=memory.available=0s"];
        node.flags
            .extend([FAST_HOUSEKEEPING, soft[0], soft[1], "--eviction-max-pod-grace-period=3"].map(str::to_owned));
        node.start(&[]);

        let mut signal_times = Vec::new();
        for uid in uids {
            wait_evicted(&node, uid).await;
            let log = node.log(uid, "app", 0);
            let uptime =
                log.lines().find_map(|line| line.strip_prefix("told ")).unwrap_or_else(|| panic!("{uid}: {log}"));
            signal_times.push(uptime.parse::<f64>().expect("seconds"));
        }

        // If the agent did not wait for the first pod to terminate, both pods would get their signals at nearly the
        // same time.
        assert!(
            signal_times[1] - signal_times[0] > 1.0,
            "the second was to wait for the first one's three seconds: {signal_times:?}"
        );

        for uid in uids {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
        }
        for uid in uids {
            node.wait_gone(uid).await;
        }
    });
}
