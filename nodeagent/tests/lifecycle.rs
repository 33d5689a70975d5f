//! Tests the pod lifecycle, with a real agent, supervisor and kernel. The test acts as the API server. A supervisor
//! (`shim`) is the process that runs one pod's containers, and `pause` is the process that holds the pod's namespaces,
//! its "sandbox". The prefixes `i:`, `s:` and `a:` mark init, sidecar and app containers.

use crate::support::*;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{
    ConfigMap, ContainerRestartRule, ContainerRestartRuleOnExitCodes, EnvVar, EnvVarSource, ObjectMeta, PodStatus,
    Secret, SecretKeySelector,
};
use nix::sys::signal::Signal;

#[test]
fn the_example_of_four_containers_restarts_only_what_was_killed() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-helloworld";
        node.api.put(example("helloworld")).await;
        let status = node.wait_running(uid).await;
        assert!(status.pod_ip.starts_with("10.231.7."), "{}", status.pod_ip);

        let log = node.wait_log(uid, "log", "compute: 2 * 2 = 4").await;
        assert!(log.contains("hello from api to request"), "{log}");
        let before = node.processes(uid);
        for (name, pid, _) in &before {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("status");
            let own =
                status.lines().find(|line| line.starts_with("NSpid:")).and_then(|line| line.split('\t').next_back());
            assert_eq!(own, Some("1"), "{name} is PID 1 of its own");
        }

        kill_9(node.pid(uid, "main"));
        let status = node
            .wait(uid, "main running again", |status| {
                let main = container(status, "main");
                main.restart_count == 1 && running(main).is_some()
            })
            .await;
        let ended = last(container(&status, "main")).expect("last state");
        assert_eq!((ended.exit_code, ended.signal, ended.reason.as_str()), (137, 9, "Error"));

        let after = node.processes(uid);
        let others = |all: &[(String, u32, u64)]| -> Vec<(String, u32, u64)> {
            all.iter().filter(|(name, _, _)| name != "main").cloned().collect()
        };
        assert_eq!(others(&before), others(&after));

        node.api.delete(uid, 5).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn the_examples_of_one_node_run_side_by_side() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let names = ["co-scheduling", "shared-data", "init-order", "sidecar"];
        for name in names {
            node.api.put(example(name)).await;
        }
        for name in &names[..3] {
            node.wait_running(&format!("uid-{name}")).await;
        }

        node.wait_log("uid-co-scheduling", "log-collector", "app: event 2").await;
        // Both containers share one network, so they must see the same MAC and IP address, and one must be able to
        // fetch the page that the other one wrote.
        let writer = node.wait_log("uid-shared-data", "writer", "hello from the writer").await;
        let reader = node.log("uid-shared-data", "reader", 0);
        let addresses =
            |log: &str| log.split(" and have ").nth(1).and_then(|rest| rest.lines().next()).map(str::to_owned);
        assert_eq!(addresses(&writer), addresses(&reader), "{writer}{reader}");
        assert!(writer.contains("I am PID 1 ") && reader.contains("I am PID 1 "));

        let status = node.wait_running("uid-init-order").await;
        node.wait_log("uid-init-order", "app", "started after: first second third").await;
        let restarts = ["first", "second", "third"].map(|name| container(&status, name).restart_count);
        assert_eq!(restarts, [0, 1, 0]);

        let status = node.wait("uid-sidecar", "Succeeded", |status| status.phase == "Succeeded").await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));
        let collected = node.wait_log("uid-sidecar", "log-collector", "lines collected").await;
        let lines: Vec<&str> = collected.lines().collect();
        assert_eq!(
            (lines[0], lines[lines.len() - 1]),
            ("log-collector: ready before the app", "log-collector: the app ended, 5 lines collected")
        );
        assert!(lines.contains(&"app: line 5 of 5"));

        for name in names {
            node.api.delete(&format!("uid-{name}"), 5).await;
        }
        for name in names {
            node.wait_finished(&format!("uid-{name}")).await;
            node.wait_gone(&format!("uid-{name}")).await;
        }
    });
}

#[test]
fn a_container_that_keeps_failing_backs_off() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let script = "echo attempt; echo last words > /dev/termination-log; exit 3";
        node.api.put(scripts("uid-crash", "Always", 1, &[("a:bad", script), ("a:good", "sleep 1000")])).await;
        let status = node
            .wait("uid-crash", "back-off", |status| {
                let bad = container(status, "bad");
                bad.restart_count >= 2 && waiting_reason(bad) == Some("CrashLoopBackOff")
            })
            .await;
        let ended = last(container(&status, "bad")).expect("last state");
        assert_eq!((ended.exit_code, ended.message.as_str()), (3, "last words\n"));
        assert_eq!((status.phase.as_str(), container(&status, "good").restart_count), ("Running", 0));

        node.wait_event("uid-crash", "BackOff").await;
        let missing = scripts("uid-missing", "Never", 1, &[("a:x", "true")]);
        let mut missing = missing;
        missing.spec_mut().containers[0].command = vec!["/nonsense".into()];
        node.api.put(missing).await;

        let status = node.wait("uid-missing", "Failed", |status| status.phase == "Failed").await;
        let ended = terminated(container(&status, "x")).expect("terminated");
        assert_eq!((ended.exit_code, ended.reason.as_str()), (128, "StartError"));
        assert!(ended.message.contains("/nonsense") && ended.message.contains("No such file"), "{}", ended.message);

        for uid in ["uid-crash", "uid-missing"] {
            node.api.delete(uid, 1).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn containers_stop_in_order_and_within_the_grace_period() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let handles_term = "trap 'echo app >> /v/order; exit 0' TERM; while :; do sleep 0.05; done";
        let sidecar = |name: &str| {
            format!("trap 'echo {name} >> /v/order; cat /v/order; exit 0' TERM; while :; do sleep 0.05; done")
        };
        let one = sidecar("one");
        let two = sidecar("two");
        node.api
            .put(scripts("uid-order", "Always", 20, &[("s:one", &one), ("s:two", &two), ("a:app", handles_term)]))
            .await;

        let ignores_term = "trap '' TERM; while :; do sleep 0.05; done";
        node.api.put(scripts("uid-stubborn", "Always", 1, &[("a:app", ignores_term)])).await;
        node.wait_running("uid-order").await;
        node.wait_running("uid-stubborn").await;
        let log = node.data_dir().join("logs/default_uid-order_uid-order/one/0.log");
        let saved_log = node.data_dir().join("kept.log");
        std::fs::hard_link(&log, &saved_log).expect("keep the log beyond the pod");
        for container in ["one", "two", "app"] {
            node.wait_trap("uid-order", container).await;
        }

        node.wait_trap("uid-stubborn", "app").await;
        let began = std::time::Instant::now();
        node.api.delete("uid-order", 20).await;
        node.wait_finished("uid-order").await;
        assert!(began.elapsed().as_secs() < 10, "nobody had to be killed");

        let text = std::fs::read_to_string(&saved_log).expect("read");
        let order: Vec<&str> = text.lines().filter_map(|line| line.split(' ').nth(3)).collect();
        assert_eq!(order, ["app", "two", "one"], "{text}");

        std::fs::remove_file(saved_log).expect("remove");
        let began = std::time::Instant::now();
        node.api.delete("uid-stubborn", 1).await;
        node.wait_finished("uid-stubborn").await;
        let took = began.elapsed().as_millis();
        assert!((1900..6000).contains(&took), "killed after the minimum of two seconds, not after {took} ms");

        for uid in ["uid-order", "uid-stubborn"] {
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn an_agent_crash_restarts_nothing_and_loses_nothing() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-adopt";
        let app = "trap 'exit 0' TERM; while :; do sleep 0.05; done";

        // Exits with code 42 when the test creates a file.
        let on_request = "until [ -e /v/go ]; do sleep 0.02; done; exit 42";
        let pod = scripts(
            uid,
            "Never",
            5,
            &[("i:first", "echo once >> /v/init"), ("s:side", app), ("a:app", app), ("a:told", on_request)],
        );
        node.api.put(pod).await;
        node.wait_running(uid).await;

        let before = node.processes(uid);
        assert_eq!(node.end(Signal::SIGKILL).code(), None);
        node.start(&[]);
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;
        node.wait_running(uid).await;
        assert_eq!(node.processes(uid), before);

        // The same must hold when SIGTERM stops the agent. Then a container exits while the agent is down, and the next
        // agent must report its real exit code.
        assert_eq!(node.end(Signal::SIGTERM).code(), Some(0), "{}", node.agent_log());
        assert_eq!(node.processes(uid), before);

        let volume = node.data_dir().join("pods").join(uid).join("volumes/v");
        std::fs::write(volume.join("go"), b"").expect("tell it");
        let exiting_pid = before.iter().find(|(name, _, _)| name == "told").expect("told").1;
        let gone = || (!std::path::Path::new(&format!("/proc/{exiting_pid}")).exists()).then_some(());
        node.api.wait_for("its end", gone, String::new).await;
        node.start(&[]);

        let status =
            node.wait(uid, "the end of `told`", |status| terminated(container(status, "told")).is_some()).await;
        assert_eq!(terminated(container(&status, "told")).map(|end| (end.exit_code, end.signal)), Some((42, 0)));

        let left: Vec<_> = before.iter().filter(|(name, _, _)| name != "told").cloned().collect();
        assert_eq!(node.processes(uid), left);
        assert_eq!(std::fs::read_to_string(volume.join("init")).expect("read"), "once\n");

        node.api.delete(uid, 5).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

/// All values of the `Initialized` condition that the agent has reported.
fn initialized(node: &Node) -> Vec<String> {
    let statuses = node.api.reports().into_iter().filter_map(|report| report.status);
    let conditions =
        statuses.flat_map(|status| status.conditions).filter(|condition| condition.r#type == "Initialized");
    conditions.map(|condition| condition.status).collect()
}

#[test]
fn a_dead_sandbox_or_supervisor_is_recreated() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-anew";
        let containers = [("i:first", "sleep 0.2; echo again >> /v/init"), ("a:app", "sleep 1000")];
        node.api.put(scripts(uid, "Always", 1, &containers)).await;
        let first = node.wait_running(uid).await;
        let init = node.data_dir().join("pods").join(uid).join("volumes/v/init");

        for (round, victim) in [(1, "pause"), (2, "shim")] {
            let pid = if victim == "pause" { node.pause_pid(uid) } else { node.shim_pid(uid) };
            kill_9(pid);
            let again = node
                .wait(uid, &format!("running again after the death of {victim}"), |status| {
                    let app = container(status, "app");
                    app.restart_count == round && running(app).is_some()
                })
                .await;
            assert_eq!(again.pod_ip, first.pod_ip, "the address stays");

            let ran = std::fs::read_to_string(&init).expect("read");
            assert_eq!(ran.lines().count(), round as usize + 1, "init containers run in every sandbox");
            let mut transitions = initialized(&node);
            transitions.dedup();
            assert_eq!(transitions, ["False", "True"].repeat(round as usize + 1), "each time it is initialized again");
        }

        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

/// The restart action `RestartAllContainers` (KEP-5532). A "round" is one pass through all containers of the pod.
#[test]
fn a_restart_rule_restarts_all_containers_in_the_same_sandbox() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-round";
        // The worker handles one item per round and exits successfully after the second.
        let worker =
            "until [ -e /v/go ]; do sleep 0.02; done; rm /v/go; [ $(wc -l < /v/items) -lt 2 ] && exit 88; exit 0";
        let containers = [
            ("i:fetch", "echo item >> /v/items"),
            ("s:beside", "trap '' TERM; echo beside >> /v/beside; while true; do sleep 0.05; done"),
            ("a:quick", "echo quick >> /v/quick"),
            ("a:worker", worker),
        ];
        let mut pod = scripts(uid, "Never", 2, &containers);
        let app = pod.spec_mut().containers.last_mut().expect("worker");
        app.restart_policy = "Never".to_owned();
        let codes = ContainerRestartRuleOnExitCodes { operator: "In".into(), values: vec![88] };
        let rule = ContainerRestartRule { action: "RestartAllContainers".into(), exit_codes: Some(codes) };
        app.restart_policy_rules.push(rule);
        node.api.put(pod).await;
        let beside = |status: &PodStatus| ended("quick")(status) && running(container(status, "worker")).is_some();
        let first = node.wait(uid, "quick's end beside the worker", beside).await;
        assert_eq!(first.phase, "Running");
        let pause = node.pause_pid(uid);
        let volume = node.data_dir().join("pods").join(uid).join("volumes/v");
        std::fs::write(volume.join("go"), b"").expect("tell it");
        let again = |status: &PodStatus| {
            let all =
                ["fetch", "beside", "quick", "worker"].iter().all(|name| container(status, name).restart_count == 1);
            all && running(container(status, "worker")).is_some()
        };
        let second = node.wait(uid, "the second round", again).await;
        assert_eq!((node.pause_pid(uid), &second.pod_ip), (pause, &first.pod_ip), "the sandbox stays");
        let code = |name| last(container(&second, name)).map(|ended| ended.exit_code);
        assert_eq!((code("fetch"), code("beside"), code("worker")), (Some(0), Some(137), Some(88)), "{second:#?}");
        let lines = |name: &str| std::fs::read_to_string(volume.join(name)).expect("read").lines().count();
        assert_eq!((lines("items"), lines("beside")), (2, 2));
        let has_restart_condition = |report: &minipod_proto::v1::PodStatusReport| {
            let conditions = report.status.iter().flat_map(|status| &status.conditions);
            conditions
                .clone()
                .any(|condition| condition.r#type == "AllContainersRestarting" && condition.status == "True")
        };
        assert!(node.api.reports().iter().any(has_restart_condition), "it was told");
        let reported = ["Container worker exited with code 88, triggering pod restart"];
        node.wait_event(uid, "AllContainersRestarting").await;
        assert_eq!(node.api.event_messages(uid, "AllContainersRestarting"), reported);

        // A restarted agent must continue the current round and not start another one.
        node.end(Signal::SIGKILL);
        node.start(&[]);
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;
        node.wait(uid, "quick's end in that round", |status| again(status) && ended("quick")(status)).await;
        assert_eq!((lines("items"), lines("quick")), (2, 2));
        std::fs::write(volume.join("go"), b"").expect("tell it");
        let done = node.wait(uid, "the end", |status| status.phase == "Succeeded").await;
        assert_eq!(container(&done, "worker").restart_count, 1);
        assert_eq!(node.api.event_messages(uid, "AllContainersRestarting"), reported);
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn the_queue_example_restarts_once_per_item() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        node.api.put(example("queue")).await;
        let done = node.wait("uid-queue", "the end", |status| status.phase == "Succeeded").await;
        assert_eq!((container(&done, "take").restart_count, container(&done, "worker").restart_count), (2, 2));
        let log = node.log("uid-queue", "worker", 2);
        assert_eq!(log, "three is done\nnothing is left: 3 items\n");
        node.api.delete("uid-queue", 0).await;
        node.wait_finished("uid-queue").await;
        node.wait_gone("uid-queue").await;
    });
}

#[test]
fn a_container_exit_status_survives_the_loss_of_agent_and_supervisor() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-last-words";
        let app = "until [ -e /v/go ]; do sleep 0.02; done; exit 7";
        node.api.put(scripts(uid, "Never", 0, &[("a:app", app), ("a:other", "sleep 1000")])).await;
        node.wait_running(uid).await;
        node.end(Signal::SIGKILL);

        // The container exits while the agent is down. Then the supervisor, which has seen the exit code, dies too.
        let shim = node.shim_pid(uid);
        std::fs::write(node.data_dir().join("pods").join(uid).join("volumes/v/go"), b"").expect("tell it");
        let left = || (node.processes(uid).len() == 1).then_some(());
        node.api.wait_for("its end in the supervisor's state", left, || node.agent_log()).await;
        kill_9(shim);
        node.start(&[]);

        let status = node.wait(uid, "both ended", |status| ended("app")(status) && ended("other")(status)).await;
        let code = |name| terminated(container(&status, name)).map(|ended| ended.exit_code);
        assert_eq!((code("app"), code("other")), (Some(7), Some(137)));

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_force_deleted_pod_is_removed_and_its_name_can_be_reused() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let pod_with_uid = |uid: &str| {
            let mut pod = scripts(uid, "Always", 30, &[("a:app", "trap '' TERM; sleep 1000")]);
            pod.metadata.get_or_insert_default().name = "same".to_owned();
            pod
        };
        node.api.put(pod_with_uid("uid-old")).await;
        node.wait_running("uid-old").await;
        node.api.forget("uid-old").await;
        node.api.put(pod_with_uid("uid-new")).await;
        node.wait_running("uid-new").await;

        let left = node.leftovers_of("uid-old");
        let left: Vec<_> = left.iter().filter(|trace| !trace.starts_with("link")).collect();
        assert!(left.is_empty(), "the old one is gone before the new one begins: {left:?}");

        node.api.delete("uid-new", 0).await;
        node.wait_finished("uid-new").await;
        node.wait_gone("uid-new").await;
    });
}

#[test]
fn an_image_that_comes_late_is_used_at_once() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let mut pod = scripts("uid-late", "Always", 1, &[("a:app", "sleep 1000")]);
        pod.spec_mut().containers[0].image = "minipod.local/late:1".to_owned();
        node.api.put(pod).await;
        let is_waiting = |status: &minipod_proto::v1::PodStatus| {
            waiting_reason(container(status, "app")) == Some("ErrImageNeverPull")
        };
        let status = node.wait("uid-late", "a reason to wait", is_waiting).await;
        let message =
            &container(&status, "app").state.as_ref().expect("state").waiting.as_ref().expect("waiting").message;
        assert!(message.contains("minictl image load"), "{message}");

        streams::load(&node, "minipod.local/late:1").await;
        node.wait_running("uid-late").await;
        node.api.delete("uid-late", 0).await;
        node.wait_finished("uid-late").await;
    });
}

fn config_map(name: &str, pairs: &[(&str, &str)]) -> ToAgent {
    let data = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let metadata = Some(ObjectMeta { name: name.into(), namespace: "default".into(), ..ObjectMeta::default() });
    ToAgent::ConfigMap(ConfigMap { metadata, data, ..ConfigMap::default() })
}

fn secret(name: &str, key: &str, value: &str) -> ToAgent {
    let data = [(key.to_owned(), value.as_bytes().to_vec().into())].into();
    let metadata = Some(ObjectMeta { name: name.into(), namespace: "default".into(), ..ObjectMeta::default() });
    ToAgent::Secret(Secret { metadata, data, ..Secret::default() })
}

const CONFIGURED: &str = "
apiVersion: v1
kind: Pod
metadata: {name: configured, labels: {app: first}}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
  - {name: map, configMap: {name: settings}}
  - {name: all, projected: {defaultMode: 0440, sources: [{secret: {name: keys}}, {downwardAPI: {items: [{path: me/labels, fieldRef: {fieldPath: metadata.labels}}]}}, {configMap: {name: absent, optional: true}}]}}
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    envFrom: [{configMapRef: {name: settings}, prefix: S_}]
    env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: keys, key: token}}}]
    volumeMounts: [{name: map, mountPath: /map}, {name: all, mountPath: /all}]
    command: [sh, -c]
    args:
    - |
      echo env $S_colour $TOKEN
      echo modes $(stat -Lc %a /map/colour) $(stat -Lc %a /all/token)
      touch /map/x 2>/dev/null || echo read only
      old=
      while :; do
        new=\"$(cat /map/colour) $(cat /all/token) $(cat /all/me/labels)\"
        [ \"$new\" = \"$old\" ] || echo files $new
        old=$new
        sleep 0.05
      done
";

#[test]
fn values_of_config_maps_and_secrets_reach_containers_and_follow_changes() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-configured";
        node.api.put(pod(CONFIGURED, uid)).await;
        node.wait_event(uid, "FailedMount").await;
        node.api.put_source("settings", config_map("settings", &[("colour", "red")])).await;
        node.api.put_source("keys", secret("keys", "token", "one")).await;
        node.wait_running(uid).await;

        let log = node.wait_log(uid, "app", "files red one app=\"first\"").await;
        for expected in ["env red one", "modes 644 440", "read only"] {
            assert!(log.contains(expected), "{log}");
        }

        node.api.put_source("settings", config_map("settings", &[("colour", "blue")])).await;
        node.wait_log(uid, "app", "files blue one app=\"first\"").await;
        node.api.put_source("keys", secret("keys", "token", "two")).await;
        node.wait_log(uid, "app", "files blue two app=\"first\"").await;
        let mut relabelled = pod(CONFIGURED, uid);
        relabelled.metadata.get_or_insert_default().labels = [("app".to_owned(), "second".to_owned())].into();
        node.api.put(relabelled).await;
        node.wait_log(uid, "app", "files blue two app=\"second\"").await;

        // Changes made while the agent was down must reach the volumes after it starts, and a container that restarts
        // must see them.
        node.end(Signal::SIGKILL);
        node.api.put_source("settings", config_map("settings", &[("colour", "green")])).await;
        node.start(&[]);
        node.wait_log(uid, "app", "files green two app=\"second\"").await;
        kill_9(node.pid(uid, "app"));
        node.wait(uid, "app running again", |status| {
            let app = container(status, "app");
            app.restart_count == 1 && running(app).is_some()
        })
        .await;

        let again = || node.log(uid, "app", 1).contains("env green two").then_some(());
        node.api.wait_for("the new value in the environment", again, || node.log(uid, "app", 1)).await;
        node.api.delete(uid, 1).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_container_waits_for_the_values_of_its_environment() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-waits";
        let mut waits = scripts(uid, "Never", 1, &[("a:app", "echo got $PASS")]);
        let source = SecretKeySelector { name: "late".into(), key: "pass".into(), optional: None };
        let value_from = Some(Box::new(EnvVarSource { secret_key_ref: Some(source), ..EnvVarSource::default() }));
        waits.spec_mut().containers[0].env = vec![EnvVar { name: "PASS".into(), value_from, ..EnvVar::default() }];
        node.api.put(waits).await;

        let is_waiting = |status: &minipod_proto::v1::PodStatus| {
            waiting_reason(container(status, "app")) == Some("CreateContainerConfigError")
        };
        let status = node.wait(uid, "a reason to wait", is_waiting).await;
        let state = container(&status, "app").state.clone().expect("state");
        assert_eq!(state.waiting.expect("waiting").message, "secret \"late\" not found");

        node.api.put_source("late", secret("late", "pass", "geheim")).await;
        node.wait(uid, "Succeeded", |status| status.phase == "Succeeded").await;
        node.wait_log(uid, "app", "got geheim").await;
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

mod streams {
    use minipod_proto::v1::open_stream::Request;
    use minipod_proto::v1::tunnel_frame::Frame;
    use minipod_proto::v1::{ImageLoadStart, TunnelEnd};

    use crate::support::*;

    /// Loads the busybox image under this name, through a tunnel (the agent's stream for one request).
    pub async fn load(node: &Node, name: &str) {
        let start = ImageLoadStart { name: name.to_owned(), ..ImageLoadStart::default() };
        let mut tunnel = node.api.open("", Request::ImageLoad(start)).await;
        for chunk in std::fs::read(&images()[0]).expect("the image").chunks(64 << 10) {
            tunnel.send(Frame::Data(chunk.to_vec().into())).await;
        }

        tunnel.send(Frame::End(TunnelEnd::default())).await;
        match tunnel.next().await {
            Some(Frame::ImageLoaded(loaded)) => assert!(loaded.images[0].names.contains(&name.to_owned())),
            other => panic!("{other:?}"),
        }
    }
}

/// Simulates the state after a power cut: the disk has the files of a container instance that the API server never
/// heard of.
#[test]
fn a_container_starts_with_a_clean_rootfs_despite_leftovers_of_an_unknown_run() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-unheard-of";
        let left = node.data_dir().join("pods").join(uid);
        for (file, dir) in [("mark", "containers/app/0/upper"), ("kept", "volumes/v")] {
            std::fs::create_dir_all(left.join(dir)).expect("made");
            std::fs::write(left.join(dir).join(file), "x").expect("written");
        }

        node.api.put(scripts(uid, "Never", 0, &[("a:app", "ls -d /mark /v/kept 2>&1; echo end")])).await;
        let log = node.wait_log(uid, "app", "end\n").await;

        // Volumes keep their content until the pod terminates.
        assert_eq!(log, "ls: /mark: No such file or directory\n/v/kept\nend\n");
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}
