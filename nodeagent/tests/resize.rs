//! Tests in-place resizing of a running pod's CPU and memory. The cgroup limits must match the pod's spec, and only
//! containers whose `resizePolicy` requires it may restart.
//!
//! The prefixes `i:` and `a:` mark init and app containers.

use crate::support::*;
use minipod_proto::resize::IN_PROGRESS;
use minipod_proto::v1::PodStatus;
use nix::sys::signal::Signal;

fn in_progress(status: &PodStatus) -> Option<(&str, &str)> {
    let condition = status.conditions.iter().find(|condition| condition.r#type == IN_PROGRESS)?;
    Some((&condition.reason, &condition.message))
}

#[test]
fn limits_are_resized_in_place_and_reverted() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-grow";
        let mut pod = scripts(uid, "Always", 1, &[("a:app", "sleep 1000"), ("a:other", "sleep 1000")]);
        pod.spec_mut().containers[0].resources = requirements("200m", "64Mi");
        pod.spec_mut().containers[1].resources = requirements("100m", "16Mi");
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;
        let before = node.processes(uid);
        let pid = node.pid(uid, "app");
        assert_eq!(limits_of(pid), (20_000, 64 << 20));

        let bigger = resized(&pod, requirements("500m", "128Mi"));
        node.api.put(bigger.clone()).await;
        let wanted = requirements("500m", "128Mi");
        node.wait(uid, "more", |status| applied_resources(status, "app") == wanted && in_progress(status).is_none())
            .await;
        assert_eq!(limits_of(pid), (50_000, 128 << 20));
        assert_eq!(node.processes(uid), before, "nothing was started again");
        for reason in ["ResizeStarted", "ResizeCompleted"] {
            node.wait_event(uid, reason).await;
        }

        // A restarted agent keeps the current limits.
        node.end(Signal::SIGKILL);
        node.start(&[]);
        let smaller = resized(&bigger, requirements("100m", "32Mi"));
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;
        node.api.put(smaller.clone()).await;
        let wanted = requirements("100m", "32Mi");
        node.wait(uid, "less", |status| applied_resources(status, "app") == wanted && in_progress(status).is_none())
            .await;
        assert_eq!(limits_of(pid), (10_000, 32 << 20));
        assert_eq!(node.processes(uid), before);
        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;

        // Containers without limits get their pod's new limits: one in place, and one by a restart.
        let uid = "uid-whole";
        let lasting = "trap 'exit 0' TERM; while :; do sleep 0.05; done";
        let mut pod = scripts(uid, "Always", 1, &[("a:app", "sleep 1000"), ("a:other", lasting)]);
        pod.spec_mut().containers[1].resize_policy.push(minipod_proto::v1::ContainerResizePolicy {
            resource_name: "cpu".into(),
            restart_policy: "RestartContainer".into(),
        });
        for (restarts, (milli, mebibytes)) in (0..).zip([(500, 64), (900, 32), (400, 96)]) {
            let wanted = requirements(&format!("{milli}m"), &format!("{mebibytes}Mi")).map(Box::new);
            pod.spec_mut().resources.clone_from(&wanted);
            node.api.put(pod.clone()).await;
            let is_done = |status: &PodStatus| {
                let all_run = status.container_statuses.iter().all(|one| running(one).is_some());
                status.resources == wanted && in_progress(status).is_none() && all_run
            };
            let status = node.wait(uid, "the pod's limits", is_done).await;
            for (name, restarts) in [("app", 0), ("other", restarts)] {
                assert_eq!(container(&status, name).restart_count, restarts, "{name}");
                assert_eq!(limits_of(node.pid(uid, name)), (milli * 100, mebibytes << 20), "{name}");
            }
        }
        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_limit_below_what_is_in_use_waits_and_kills_nothing() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-inuse";

        // The volume is in memory, and its pages are charged to the container. The script writes in large blocks with a
        // whole CPU, because small blocks with a tenth of an emulated CPU would take minutes.
        let app = "dd if=/dev/zero of=/m/held bs=1M count=40; echo held; until [ -e /v/go ]; do sleep 0.05; done; rm /m/held; sleep 1000";
        let mut pod = scripts(uid, "Always", 1, &[("a:app", app)]);
        let volume = minipod_proto::v1::EmptyDirVolumeSource { medium: "Memory".into(), ..Default::default() };
        let volume = minipod_proto::v1::Volume {
            name: "m".into(),
            empty_dir: Some(volume),
            ..minipod_proto::v1::Volume::default()
        };

        let mount = minipod_proto::v1::VolumeMount { name: "m".into(), mount_path: "/m".into(), ..Default::default() };
        pod.spec_mut().volumes.push(volume);
        pod.spec_mut().containers[0].volume_mounts.push(mount);
        pod.spec_mut().containers[0].resources = requirements("1", "96Mi");
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "held").await;

        let before = node.processes(uid);
        let pid = node.pid(uid, "app");
        node.api.put(resized(&pod, requirements("2", "20Mi"))).await;
        let status = node
            .wait(uid, "a change that cannot be carried out", |status| {
                in_progress(status).is_some_and(|(reason, _)| reason == "Error")
            })
            .await;
        let (_, message) = in_progress(&status).expect("told");
        assert!(message.contains("pod memory limit (20971520) below current usage"), "{message}");
        assert_eq!(limits_of(pid), (100_000, 96 << 20), "all of it or nothing");
        assert_eq!(
            (applied_resources(&status, "app"), node.processes(uid)),
            (requirements("1", "96Mi"), before.clone())
        );

        std::fs::write(node.data_dir().join("pods").join(uid).join("volumes/v/go"), b"").expect("tell it");
        let wanted = requirements("2", "20Mi");
        node.wait(uid, "less", |status| applied_resources(status, "app") == wanted && in_progress(status).is_none())
            .await;
        assert_eq!((limits_of(pid), node.processes(uid)), ((200_000, 20 << 20), before));

        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

/// The process's `oom_score_adj`. Processes with higher values are killed first when memory runs out.
fn oom_score_adj(pid: u32) -> i32 {
    let path = format!("/proc/{pid}/oom_score_adj");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    text.trim().parse().expect("a number")
}

/// A resize does not change the score of running processes, because a process may have set its own score. Kubernetes
/// does the same: runc sets the score only when a process starts.
#[test]
fn only_containers_started_after_a_resize_get_the_new_oom_score() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-score";
        let mut pod = scripts(uid, "Always", 0, &[("a:app", "sleep 1000")]);

        // The score depends on the container's share of the node's memory, so the requests are computed from that.
        let total = minipod_nodeagent::node::capacity::NodeCgroup::detect().memory().capacity;
        let burstable = |tenths: u64| {
            let mut resources = requirements("100m", "8Gi").expect("some");
            resources.limits.clear();
            resources.requests.insert("memory".into(), (total / 10 * tenths).to_string());
            Some(resources)
        };
        pod.spec_mut().containers[0].resources = burstable(1);
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;

        let pid = node.pid(uid, "app");
        // The result can be 1 higher because of integer division.
        assert!((900..=901).contains(&oom_score_adj(pid)), "{}", oom_score_adj(pid));

        node.api.put(resized(&pod, burstable(4))).await;
        let wanted = burstable(4);
        node.wait(uid, "more", |status| applied_resources(status, "app") == wanted && in_progress(status).is_none())
            .await;
        assert_eq!(node.pid(uid, "app"), pid);
        assert!((900..=901).contains(&oom_score_adj(pid)), "{}", oom_score_adj(pid));

        kill_9(pid);
        let again = |status: &PodStatus| {
            let app = container(status, "app");
            app.restart_count == 1 && running(app).is_some()
        };
        node.wait(uid, "a new run", again).await;

        let score = oom_score_adj(node.pid(uid, "app"));
        assert!((600..=601).contains(&score), "{score}");
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_resize_restarts_a_container_if_its_resize_policy_requires_it() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-again";
        // The script exits with 0. With this pod's restart policy alone, the container would not start again.
        let app = "trap 'exit 0' TERM; while :; do sleep 0.05; done";
        let mut pod = scripts(uid, "OnFailure", 5, &[("a:app", app), ("a:other", "sleep 1000")]);
        let policy = |name: &str, restart: &str| minipod_proto::v1::ContainerResizePolicy {
            resource_name: name.into(),
            restart_policy: restart.into(),
        };
        let one = &mut pod.spec_mut().containers[0];
        one.resources = requirements("100m", "32Mi");
        one.resize_policy = vec![policy("cpu", "NotRequired"), policy("memory", "RestartContainer")];
        pod.spec_mut().containers[1].resources = requirements("100m", "16Mi");
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;
        let before = node.processes(uid);
        let pid = node.pid(uid, "app");
        node.wait_trap(uid, "app").await;
        let faster = resized(&pod, requirements("200m", "32Mi"));
        node.api.put(faster.clone()).await;
        let wanted = requirements("200m", "32Mi");
        node.wait(uid, "more CPU", |status| applied_resources(status, "app") == wanted).await;
        assert_eq!((limits_of(pid), node.processes(uid)), ((20_000, 32 << 20), before.clone()));

        node.api.put(resized(&faster, requirements("200m", "64Mi"))).await;
        let wanted = requirements("200m", "64Mi");
        let status = node
            .wait(uid, "more memory, after a restart", |status| {
                let app = container(status, "app");
                app.restart_count == 1 && running(app).is_some() && applied_resources(status, "app") == wanted
            })
            .await;
        assert_eq!(last(container(&status, "app")).map(|end| end.exit_code), Some(0));
        assert_eq!((container(&status, "other").restart_count, in_progress(&status)), (0, None));
        assert_eq!(limits_of(node.pid(uid, "app")), (20_000, 64 << 20));
        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn restart_rules_match_on_exit_codes() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-rules";
        let count = |then: &str| format!("echo x >> /v/$0; n=$(wc -l < /v/$0); {then}");
        let again = count("[ $n -lt 3 ] && exit 42; exit 7");
        let done = count("exit 42");
        let mut pod = scripts(
            uid,
            "Never",
            1,
            &[("i:first", &count("[ $n -lt 2 ] && exit 5; exit 0")), ("a:again", &again), ("a:done", &done)],
        );

        let rule = |operator: &str, code: i32| minipod_proto::v1::ContainerRestartRule {
            action: "Restart".into(),
            exit_codes: Some(minipod_proto::v1::ContainerRestartRuleOnExitCodes {
                operator: operator.into(),
                values: vec![code],
            }),
        };

        let spec = pod.spec_mut();
        for one in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            // The argument after the script becomes `$0`.
            one.args.push(one.name.clone());
            one.restart_policy = "Never".into();
        }

        spec.init_containers[0].restart_policy_rules = vec![rule("In", 5)];
        spec.containers[0].restart_policy_rules = vec![rule("In", 42)];
        spec.containers[1].restart_policy_rules = vec![rule("NotIn", 42)];
        node.api.put(pod).await;
        let status = node.wait(uid, "its end", |status| status.phase == "Failed").await;
        let restarts_and_exit_code = |name: &str| {
            let one = container(&status, name);
            (one.restart_count, terminated(one).map(|end| end.exit_code))
        };
        assert_eq!(
            (restarts_and_exit_code("first"), restarts_and_exit_code("again"), restarts_and_exit_code("done")),
            ((1, Some(0)), (2, Some(7)), (0, Some(42)))
        );

        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}
