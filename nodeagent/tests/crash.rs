//! Kills the node agent at every failpoint, once while it creates a pod and once while it removes one. Each container
//! must still run exactly once, and the removed pod must leave nothing behind.
//!
//! A failpoint is a named location in the agent's code, such as `before:spawn-shim`. A special build of the agent kills
//! itself there if the `FAILPOINTS` environment variable lists it. The shim, or supervisor, is the process that runs
//! one pod's containers. The prefixes `i:`, `s:` and `a:` mark init, sidecar and app containers.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use minipod_nodeagent::pod::failpoints::FAILPOINTS;
use minipod_proto::v1::{ExecAction, Lifecycle, LifecycleHandler, PodStatus};
use nix::sys::signal::Signal;

use crate::support::*;

pub fn agent_with_failpoints() -> PathBuf {
    env!("CARGO_BIN_EXE_minipod-nodeagent-failpoints").into()
}

fn all_running(status: &PodStatus) -> bool {
    status.phase == "Running" && status.container_statuses.iter().all(|container| running(container).is_some())
}

/// Runs a pod with the agent set to crash at one failpoint. With `deletion`, the failpoint is active only while the
/// agent removes the pod. Returns whether the agent died.
async fn die_at(node: &mut Node, name: &str, uid: &str, deletion: bool) -> bool {
    let armed = format!("{name}=return");
    let once = [
        ("i:first", "echo first >> /v/ran"),
        ("s:side", "echo side >> /v/ran; sleep 1000"),
        ("a:app", "echo app >> /v/ran; sleep 1000"),
    ];

    let armed = [("FAILPOINTS", armed.as_str())];
    node.start(if deletion { &[] } else { &armed });
    node.api.put(scripts(uid, "Always", 0, &once)).await;
    let mut died = false;
    if !deletion {
        died =
            wait_until_it_dies_or(node, |node| node.api.status(uid).is_some_and(|status| all_running(&status))).await;
        if died {
            node.start(&[]);
        }
    }

    node.wait(uid, &format!("running with {name}"), all_running).await;
    let ran = node.data_dir().join("pods").join(uid).join("volumes/v/ran");
    let all = || Some(std::fs::read_to_string(&ran).unwrap_or_default()).filter(|text| text.lines().count() >= 3);
    let ran = node.api.wait_for("all three", all, || node.agent_log()).await;

    // The sidecar starts before the app, but its script may write later.
    let mut words: Vec<&str> = ran.lines().collect();
    words[1..].sort_unstable();
    assert_eq!(words, ["first", "app", "side"], "everything ran once ({name})");

    if deletion {
        node.end(Signal::SIGKILL);
        node.start(&armed);
    }

    node.api.delete(uid, 0).await;
    if deletion {
        died = wait_until_it_dies_or(node, |node| node.api.is_finished(uid)).await;
        if died {
            node.start(&[]);
        }
    }

    node.wait_finished(uid).await;
    node.wait_gone(uid).await;
    node.end(Signal::SIGKILL);
    died
}

pub async fn wait_until_it_dies_or(node: &mut Node, done: impl Fn(&Node) -> bool) -> bool {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if node.has_died() {
            return true;
        }
        if done(node) {
            return false;
        }
        assert!(Instant::now() < deadline, "neither died nor done\n{}", node.agent_log());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The failpoints of a pod's removal if `deletion` is set, else those of its creation.
///
/// Some have tests of their own and are left out: hooks, resizes, injected sidecars, `clean-up-shim` (reached only
/// after the supervisor process has died), and those before and after `remove-pod-data` (reached only if a pod finishes
/// by itself). The failpoint inside `remove-pod-data` is included, because every removal reaches it.
fn names(deletion: bool) -> Vec<&'static str> {
    let is_removal = |name: &&str| {
        ["kill-container", "stop-sandbox", "detach-network", "remove-pod-dir", "remove-pod-data:"]
            .iter()
            .any(|part| name.contains(part))
    };

    let has_own_test = |name: &&str| {
        ["clean-up-shim", "post-start", "pre-stop", "resize", "await-listener", "remove-helper"]
            .iter()
            .any(|part| name.contains(part))
            || name.ends_with(":remove-pod-data")
    };
    FAILPOINTS.iter().copied().filter(|name| !has_own_test(name) && is_removal(name) == deletion).collect()
}

#[test]
fn an_agent_that_dies_in_a_pods_creation_goes_on_where_it_was() {
    let program = agent_with_failpoints();
    on_a_node(move || async move {
        let mut node = Node::new().await;
        node.program = program;
        let names = names(false);
        assert!(names.len() >= 18, "{names:?}");
        for (number, name) in names.iter().enumerate() {
            assert!(die_at(&mut node, name, &format!("uid-create-{number}x"), false).await, "{name} was never reached");
        }
    });
}

#[test]
fn an_agent_that_dies_in_a_pods_removal_goes_on_where_it_was() {
    let program = agent_with_failpoints();
    on_a_node(move || async move {
        let mut node = Node::new().await;
        node.program = program;
        let names = names(true);
        assert!(names.len() >= 10, "{names:?}");
        for (number, name) in names.iter().enumerate() {
            assert!(die_at(&mut node, name, &format!("uid-remove-{number}x"), true).await, "{name} was never reached");
        }
    });
}

#[test]
fn an_agent_that_dies_while_it_cleans_up_goes_on_where_it_was() {
    let program = agent_with_failpoints();
    on_a_node(move || async move {
        let mut node = Node::new().await;
        node.program = program;

        // The third case kills the supervisor while the agent is down. The next agent must detect this and save the
        // results.
        let cases = [("before:clean-up-shim", false), ("after:clean-up-shim", false), ("after:clean-up-shim", true)];
        for (number, (name, while_agent_is_down)) in cases.into_iter().enumerate() {
            let uid = format!("uid-clean-{number}x");
            let armed = format!("{name}=return");
            let armed = [("FAILPOINTS", armed.as_str())];
            node.start(if while_agent_is_down { &[] } else { &armed });
            node.api.put(scripts(&uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
            node.wait(&uid, "running", all_running).await;
            if while_agent_is_down {
                node.end(Signal::SIGKILL);
            }

            kill_9(node.shim_pid(&uid));
            if while_agent_is_down {
                node.start(&armed);
            }

            assert!(wait_until_it_dies_or(&mut node, |_| false).await);
            node.start(&[]);
            let again = |status: &PodStatus| all_running(status) && container(status, "app").restart_count == 1;
            node.wait(&uid, &format!("running again after {name}"), again).await;
            node.api.delete(&uid, 0).await;
            node.wait_finished(&uid).await;
            node.wait_gone(&uid).await;
            node.end(Signal::SIGKILL);
        }

        for (number, name) in ["before:remove-pod-data", "after:remove-pod-data"].into_iter().enumerate() {
            let uid = format!("uid-done-{number}x");
            let armed = format!("{name}=return");
            node.start(&[("FAILPOINTS", armed.as_str())]);
            node.api.put(scripts(&uid, "Never", 0, &[("a:app", "exit 0")])).await;
            assert!(wait_until_it_dies_or(&mut node, |_| false).await);

            node.start(&[]);
            node.wait(&uid, "Succeeded", |status| status.phase == "Succeeded").await;
            node.api.delete(&uid, 0).await;
            node.wait_finished(&uid).await;
            node.wait_gone(&uid).await;
            node.end(Signal::SIGKILL);
        }
    });
}

#[test]
fn an_agent_that_dies_at_a_hook_runs_it_again_and_restarts_nothing() {
    let program = agent_with_failpoints();
    on_a_node(move || async move {
        let mut node = Node::new().await;
        node.program = program;
        let saved_log = node.data_dir().join("hooks.log");
        for (number, name) in
            ["before:post-start", "after:post-start", "before:pre-stop", "after:pre-stop"].iter().enumerate()
        {
            let uid = format!("uid-hook-{number}x");
            let armed = format!("{name}=return");
            node.start(&[("FAILPOINTS", armed.as_str())]);
            let app = "trap 'cat /v/hooks; exit 0' TERM; while :; do sleep 0.05; done";
            let mut pod = scripts(&uid, "Always", 20, &[("a:app", app)]);
            let hook = |word: &str| {
                let command = vec!["sh".into(), "-c".into(), format!("echo {word} >> /v/hooks")];
                Some(LifecycleHandler { exec: Some(ExecAction { command }), ..LifecycleHandler::default() })
            };
            let post_start = hook("post");
            let pre_stop = hook("pre");
            let lifecycle = Lifecycle { post_start, pre_stop, ..Lifecycle::default() };
            pod.spec_mut().containers[0].lifecycle = Some(Box::new(lifecycle));
            node.api.put(pod).await;

            let started = |status: &PodStatus| {
                status.container_statuses.iter().all(|app| app.started == Some(true)) && all_running(status)
            };
            if name.ends_with("post-start") {
                assert!(wait_until_it_dies_or(&mut node, |_| false).await);
                node.start(&[]);
            }

            let status = node.wait(&uid, &format!("started with {name}"), started).await;
            assert_eq!(container(&status, "app").restart_count, 0);
            std::fs::hard_link(node.data_dir().join(format!("logs/default_{uid}_{uid}/app/0.log")), &saved_log)
                .expect("keep");
            node.api.delete(&uid, 20).await;
            if name.ends_with("pre-stop") {
                assert!(wait_until_it_dies_or(&mut node, |_| false).await);
                node.start(&[]);
            }

            node.wait_finished(&uid).await;
            node.wait_gone(&uid).await;
            node.end(Signal::SIGKILL);
            let text = std::fs::read_to_string(&saved_log).expect("read");
            let mut words: Vec<&str> = text.lines().filter_map(|line| line.split(' ').nth(3)).collect();
            words.dedup();
            assert_eq!(words, ["post", "pre"], "each at least once and in order ({name}): {text}");
            std::fs::remove_file(&saved_log).expect("remove");
        }
    });
}

#[test]
fn an_agent_that_dies_at_a_resize_resizes_and_restarts_nothing() {
    let program = agent_with_failpoints();
    on_a_node(move || async move {
        let mut node = Node::new().await;
        node.program = program;
        for (number, name) in ["before:resize", "after:resize"].iter().enumerate() {
            let uid = format!("uid-resize-{number}x");
            let armed = format!("{name}=return");
            node.start(&[("FAILPOINTS", armed.as_str())]);
            let mut pod = scripts(&uid, "Always", 0, &[("a:app", "sleep 1000")]);
            pod.spec_mut().containers[0].resources = requirements("100m", "32Mi");
            node.api.put(pod.clone()).await;
            node.wait(&uid, &format!("running with {name}"), all_running).await;

            let before = node.pid(&uid, "app");
            let wanted = requirements("200m", "64Mi");
            node.api.put(resized(&pod, wanted.clone())).await;
            assert!(wait_until_it_dies_or(&mut node, |_| false).await);

            node.start(&[]);
            let done = |status: &PodStatus| applied_resources(status, "app") == wanted;
            let status = node.wait(&uid, &format!("resized after {name}"), done).await;
            assert_eq!((container(&status, "app").restart_count, node.pid(&uid, "app")), (0, before));

            node.api.delete(&uid, 0).await;
            node.wait_finished(&uid).await;
            node.wait_gone(&uid).await;
            node.end(Signal::SIGKILL);
        }
    });
}
