//! Tests pods that change, get deleted or lose their supervisor (the shim process that runs their containers) while the
//! agent works on them. The tests also check the reported events.
//!
//! The prefixes `s:` and `a:` mark sidecar and app containers.

mod machine;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{
    ConfigMap, ConfigMapVolumeSource, ExecAction, ObjectMeta, Pod, PodCondition, PodReadinessGate, PodSecurityContext,
    PodStatus, Probe, Sysctl, Volume, VolumeMount,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::fake_registry::{FakeRegistry, Reply, digest, image};
use crate::support::*;

/// A registry with an image whose download takes longer than any test.
fn endless_registry() -> FakeRegistry {
    let (mut replies, _, layer) = image(&vec![7; 1 << 20]);
    replies.insert(
        format!("/v2/a/b/blobs/{}", digest(&layer)),
        Reply::Slowly(layer.clone(), 1000, Duration::from_secs(1)),
    );
    FakeRegistry::start(replies)
}

async fn node_with(registry: &FakeRegistry) -> Node {
    let mut node = Node::new().await;
    node.flags.push(format!("--registry-http={}", registry.host));
    node.start(&[]);
    node
}

/// A copy of the pod whose last container uses the registry's image.
fn with_image_from(registry: &FakeRegistry, mut pod: Pod) -> Pod {
    let last = pod.spec_mut().containers.last_mut().expect("a container");
    last.image = format!("{}/a/b:1", registry.host);
    last.image_pull_policy = "IfNotPresent".to_owned();
    pod
}

async fn remove(node: &Node, uid: &str) {
    node.api.delete(uid, 0).await;
    node.wait_finished(uid).await;
    node.wait_gone(uid).await;
}

const SLEEP: &str = "exec sleep 1000";

#[test]
fn nothing_waits_for_an_image_that_is_no_longer_needed() {
    on_a_node(|| async {
        let registry = endless_registry();
        let mut node = node_with(&registry).await;
        // The fourth request is for the layer, whose download never finishes. Later pulls wait for the same layer.
        let fetching = || (registry.requests() >= 4).then_some(());

        node.api.put(with_image_from(&registry, scripts("uid-deleted", "Always", 30, &[("a:app", SLEEP)]))).await;
        node.api.wait_for("the pull", fetching, || node.agent_log()).await;
        node.api.delete("uid-deleted", 30).await;
        node.wait_finished("uid-deleted").await;
        node.wait_gone("uid-deleted").await;

        let valid_pod = scripts("uid-corrected", "Always", 0, &[("a:app", SLEEP)]);
        node.api.put(with_image_from(&registry, valid_pod.clone())).await;
        node.wait_event("uid-corrected", "Pulling").await;
        node.api.put(valid_pod).await;
        node.wait_running("uid-corrected").await;

        let uid = "uid-beside";
        node.api
            .put(with_image_from(&registry, scripts(uid, "Always", 0, &[("a:app", SLEEP), ("a:other", SLEEP)])))
            .await;
        let runs = |restarts: i32| {
            move |status: &PodStatus| {
                let app = container(status, "app");
                app.restart_count == restarts && running(app).is_some()
            }
        };
        node.wait(uid, "the one whose image is here", runs(0)).await;
        node.wait_event(uid, "Pulling").await;
        kill_9(node.shim_pid(uid));
        node.wait(uid, "the same under a new supervisor", runs(1)).await;
        assert_eq!(node.api.event_messages(uid, "Pulling").len(), 1, "the image is fetched on");

        // The agent must exit successfully on SIGTERM, even during a pull.
        let status = node.end(Signal::SIGTERM);
        assert!(status.success(), "{status}\n{}", node.agent_log());
        node.start(&[]);
        remove(&node, "uid-corrected").await;
        remove(&node, uid).await;
    });
}

fn settings(colour: usize) -> ToAgent {
    let metadata = Some(ObjectMeta { name: "settings".into(), namespace: "default".into(), ..ObjectMeta::default() });
    let data = [("colour".to_owned(), format!("colour-{colour}"))].into();
    ToAgent::ConfigMap(ConfigMap { metadata, data, ..ConfigMap::default() })
}

#[test]
fn unrelated_changes_cause_no_extra_registry_requests() {
    on_a_node(|| async {
        // This registry has no images.
        let registry = FakeRegistry::start(BTreeMap::new());
        let node = node_with(&registry).await;
        node.api.put_source("settings", settings(0)).await;
        let pod_with_map = |uid: &str| {
            let mut pod =
                scripts(uid, "Always", 0, &[("a:app", "while :; do cat /map/colour; echo; sleep 0.05; done")]);
            let spec = pod.spec_mut();
            let config_map = Some(ConfigMapVolumeSource { name: "settings".into(), ..Default::default() });
            spec.volumes.push(Volume { name: "map".into(), config_map, ..Volume::default() });
            let mount = VolumeMount { name: "map".into(), mount_path: "/map".into(), ..VolumeMount::default() };
            spec.containers[0].volume_mounts.push(mount);
            pod
        };

        let stuck = "uid-stuck";
        let runs = "uid-runs";
        node.api.put(with_image_from(&registry, pod_with_map(stuck))).await;
        let fails = |status: &PodStatus| waiting_reason(container(status, "app")) == Some("ErrImagePull");
        node.wait(stuck, "no image", fails).await;

        let began = Instant::now();
        let before = registry.requests();
        node.api.put(pod_with_map(runs)).await;
        for colour in 1..=5 {
            node.api.put_source("settings", settings(colour)).await;
            node.wait_log(runs, "app", &format!("colour-{colour}")).await;
        }

        // Each attempt sends a HEAD and a GET.
        let more = (registry.requests() - before).div_ceil(2);
        let due = began.elapsed().as_secs() / 10;
        assert!(more as u64 <= due, "asked {more} times in {:?}, where every 10 s would do", began.elapsed());

        remove(&node, stuck).await;
        remove(&node, runs).await;
    });
}

#[test]
fn a_supervisor_that_crashes_during_shutdown_is_cleaned_up() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-dies-at-its-end";
        let mut pod = scripts(uid, "Always", 0, &[("a:app", SLEEP)]);
        pod.spec_mut().containers[0].image = "minipod.local/not-there".to_owned();
        node.api.put(pod).await;

        let has_empty_sandbox = |status: &PodStatus| {
            let is_up = |one: &PodCondition| one.r#type == "PodReadyToStartContainers" && one.status == "True";
            status.conditions.iter().any(is_up) && waiting_reason(container(status, "app")) == Some("ErrImageNeverPull")
        };
        node.wait(uid, "a sandbox in which nothing runs", has_empty_sandbox).await;

        let shim = node.shim_pid(uid);
        kill(Pid::from_raw(shim.cast_signed()), Signal::SIGSTOP).expect("stop it");
        node.api.delete(uid, 0).await;
        let is_stopping = || node.agent_log().contains("step=StopSandbox").then_some(());
        node.api.wait_for("the word to end", is_stopping, || node.agent_log()).await;
        kill_9(shim);
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn a_sandbox_start_failure_is_reported_and_retried_with_backoff() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-no-sandbox";
        let mut pod = scripts(uid, "Always", 0, &[("a:app", SLEEP)]);

        // Pods may set this sysctl, but the kernel rejects this value.
        let sysctls = vec![Sysctl { name: "net.ipv4.ip_local_port_range".into(), value: "x".into() }];
        pod.spec_mut().security_context = Some(PodSecurityContext { sysctls, ..PodSecurityContext::default() });
        node.api.put(pod).await;
        let sandbox_attempts = || node.agent_log().matches("step=CreateSandbox").count();
        node.api.wait_for("a third sandbox", || (sandbox_attempts() >= 3).then_some(()), || node.agent_log()).await;

        // The fourth attempt comes a second after the third one.
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert!(sandbox_attempts() <= 4, "{} sandboxes\n{}", sandbox_attempts(), node.agent_log());

        let reported = || node.api.event_messages(uid, "FailedCreatePodSandBox");
        let why = || reported().iter().any(|why| why.contains("ip_local_port_range")).then_some(());
        node.api.wait_for("the reason", why, || format!("{:?}", reported())).await;
        remove(&node, uid).await;
    });
}

#[test]
fn a_container_gets_the_stop_signal_of_its_running_image() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let is_record = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "json");
        for record in entries(&node.data_dir().join("images")).into_iter().filter(is_record) {
            let text = std::fs::read_to_string(&record).expect("a record");
            let changed = text.replace(r#""stopSignal":"""#, r#""stopSignal":"SIGUSR1""#);
            assert_ne!(text, changed);
            std::fs::write(&record, changed).expect("written");
        }

        node.start(&[]);
        let uid = "uid-own-signal";
        let pod = scripts(uid, "Always", 30, &[("a:app", "trap 'exit 0' USR1; echo up; while :; do sleep 0.05; done")]);
        node.api.put(pod.clone()).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "up").await;

        // The status can show the container a moment before the agent has saved its signal.
        node.wait(uid, "its signal", |status| container(status, "app").stop_signal == "SIGUSR1").await;
        node.end(Signal::SIGKILL);
        node.start(&[]);
        let mut pod = pod;
        pod.spec_mut().containers[0].image = "minipod.local/not-there".to_owned();
        node.api.put(pod).await;

        let status = node.wait(uid, "its end", |status| last(container(status, "app")).is_some()).await;
        assert_eq!(last(container(&status, "app")).map(|end| end.exit_code), Some(0), "{status:#?}");
        remove(&node, uid).await;
    });
}

#[test]
fn partially_created_pod_directories_are_removed() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-in-part";
        let session = || (node.api.sessions() > 0).then_some(());
        node.api.wait_for("the agent", session, || node.agent_log()).await;

        // The agent cannot create the pod's log directory, as if the disk were full.
        let logs = node.data_dir().join("logs");
        let away = node.data_dir().join("away");
        std::fs::rename(&logs, &away).expect("put away");
        std::fs::write(&logs, b"").expect("in its place");
        node.api.put(scripts(uid, "Always", 0, &[("a:app", SLEEP)])).await;
        node.wait_event(uid, "FailedSync").await;
        node.api.delete(uid, 0).await;

        let removes = || (node.api.is_finished(uid) || node.agent_log().contains("step=RemovePodDir")).then_some(());
        node.api.wait_for("its removal", removes, || node.agent_log()).await;
        std::fs::remove_file(&logs).expect("removed");
        std::fs::rename(&away, &logs).expect("put back");
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn events_match_the_actual_outcome() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        // The sidecar has already failed once, so its second failure would normally cause a `BackOff` event. But by
        // then the pod has finished, so there must be no such event.
        let side = "[ -e /v/first ] || { touch /v/first; exit 1; }; touch /v/up; trap 'exit 3' TERM; while :; do sleep 0.05; done";
        let app = "until [ -e /v/up ]; do sleep 0.05; done; sleep 0.2";
        node.api.put(scripts("uid-done", "OnFailure", 30, &[("s:side", side), ("a:app", app)])).await;
        let status = node.wait("uid-done", "its end", |status| status.phase == "Succeeded").await;
        assert_eq!(terminated(container(&status, "side")).map(|end| end.exit_code), Some(3), "{status:#?}");

        let probed = |uid: &str, policy: &str, script: &str, probe: &str| {
            let mut pod = scripts(uid, policy, 4, &[("a:app", script)]);
            let command = vec!["sh".into(), "-c".into(), probe.into()];
            let probe = Probe {
                exec: Some(ExecAction { command }),
                period_seconds: 1,
                timeout_seconds: 20,
                failure_threshold: 1,
                ..Probe::default()
            };
            pod.spec_mut().containers[0].liveness_probe = Some(Box::new(probe));
            pod
        };
        node.api.put(probed("uid-once", "Never", SLEEP, "exit 1")).await;
        node.wait("uid-once", "its end", ended("app")).await;

        // The probe is still running when the pod is deleted, and fails before the pod has terminated.
        let uid = "uid-asked";
        let stubborn = "trap '' TERM; while :; do sleep 0.05; done";
        let slow_probe = "touch /v/asked; until [ -e /v/answer ]; do sleep 0.05; done; touch /v/answered; exit 1";
        node.api.put(probed(uid, "Always", stubborn, slow_probe)).await;
        let volume = node.data_dir().join("pods").join(uid).join("volumes/v");
        let seen = |name: &'static str| {
            let path = volume.join(name);
            move || path.exists().then_some(())
        };
        node.api.wait_for("the probe", seen("asked"), || node.agent_log()).await;
        node.api.delete(uid, 4).await;
        node.wait_event(uid, "Killing").await;
        std::fs::write(volume.join("answer"), b"").expect("written");
        node.wait_finished(uid).await;
        // The agent sends events in order. So after this event, all earlier ones have arrived.
        node.api.put(scripts("uid-last", "Never", 0, &[("a:app", "true")])).await;
        node.wait_event("uid-last", "Started").await;

        assert_eq!(node.api.event_messages("uid-done", "BackOff"), [""; 0]);
        assert_eq!(node.api.event_messages("uid-once", "Killing"), ["Container app failed liveness probe"]);
        assert_eq!(node.api.event_messages(uid, "Killing"), ["Stopping container app"]);
        for uid in ["uid-done", "uid-once", "uid-last"] {
            remove(&node, uid).await;
        }
        node.wait_gone(uid).await;
    });
}

#[test]
fn an_agent_restart_does_not_regress_the_pod_status() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-gated";
        let gate = "example.com/up";
        let mut pod = scripts(uid, "Always", 0, &[("a:app", SLEEP)]);
        pod.spec_mut().readiness_gates = vec![PodReadinessGate { condition_type: gate.into() }];
        node.api.put(pod.clone()).await;
        let status = node.wait_running(uid).await;
        let ready = |status: &PodStatus| status.conditions.iter().find(|one| one.r#type == "Ready").cloned();
        assert_eq!(ready(&status).map(|ready| ready.reason), Some("ReadinessGatesNotReady".into()));
        let open = PodCondition { r#type: gate.into(), status: "True".into(), ..PodCondition::default() };
        let mut status = status;
        status.conditions.push(open);
        pod.status = Some(status);
        node.api.put(pod).await;
        let is_ready = |status: &PodStatus| ready(status).is_some_and(|ready| ready.status == "True");
        let before = ready(&node.wait(uid, "an open gate", is_ready).await);

        node.end(Signal::SIGKILL);
        let old_reports = node.api.reports().len();
        node.start(&[]);
        let again = || (node.api.reports().len() > old_reports).then_some(());
        node.api.wait_for("a report of the new agent", again, || node.agent_log()).await;
        for report in &node.api.reports()[old_reports..] {
            let status = report.status.as_ref().expect("a status");
            assert_eq!(ready(status), before, "since when it is ready, and that it is");
            assert!(status.conditions.iter().all(|one| one.r#type != gate), "that is its owner's to say");
        }
        remove(&node, uid).await;
    });
}
