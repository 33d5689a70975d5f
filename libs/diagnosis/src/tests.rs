//! Diagnoses pods that are written as YAML.

use minipod_proto::{
    Kind, container_exits, manifest,
    v1::{ContainerStatus, Event, Pod, ProbeFailure, Time},
};

use crate::*;

const RUNNING: &str = "state: {running: {startedAt: '1970-01-01T00:00:00Z'}}";
const CREATING: &str = "state: {waiting: {reason: ContainerCreating}}";
const LIVENESS: &str = "livenessProbe: {tcpSocket: {port: 9090}, failureThreshold: 1}";

fn parse<T: serde::de::DeserializeOwned>(yaml: &str) -> T {
    serde_json::from_value(manifest::parse_value(yaml).unwrap()).unwrap()
}

/// An unready pod whose only container has these fields in its spec and in its status.
fn pod(spec: &str, status: &str) -> Pod {
    parse(&format!(
        "{{metadata: {{name: web, uid: u}}, spec: {{nodeName: a, containers: [{{name: app, image: 'web:1', \
         {spec}}}]}}, status: {{phase: Running, containerStatuses: [{{name: app, {status}}}]}}}}"
    ))
}

fn app(pod: &mut Pod) -> &mut ContainerStatus {
    &mut pod.status_mut().container_statuses[0]
}

/// A pod in the back-off after its tenth run.
fn exited(spec: &str, code: i32, run_s: i64, details: Option<ExitDetails>) -> Pod {
    let reason = if code == 0 { "Completed" } else { "Error" };
    let last = format!("lastState: {{terminated: {{exitCode: {code}, reason: {reason}, message: hunter2}}}}");
    let mut pod = pod(spec, &format!("restartCount: 9, state: {{waiting: {{reason: CrashLoopBackOff}}}}, {last}"));

    let end = app(&mut pod).last_state.as_mut().unwrap().terminated.as_mut().unwrap();
    end.started_at = Some(Time::from_unix(100, 0));
    end.finished_at = Some(Time::from_unix(100 + run_s, 0));
    end.details = details.map(Into::into);
    pod
}

fn alone(pod: &Pod) -> Diagnosis {
    diagnose(pod, &Context::default())
}

#[test]
fn each_waiting_reason_is_progress_or_a_fault() {
    for (word, reason, state, keeps_failing) in [
        ("ContainerCreating", "Creating", State::Progress, false),
        ("PodInitializing", "Creating", State::Progress, false),
        ("AwaitingUpload", "AwaitingUpload", State::Progress, false),
        ("OfALaterRelease", "Creating", State::Progress, false),
        ("ErrImagePull", "ImageMissing", State::Fault, false),
        ("ImagePullBackOff", "ImageMissing", State::Fault, true),
        ("ErrImageNeverPull", "ImageMissing", State::Fault, true),
        ("InvalidImageName", "ImageMissing", State::Fault, true),
        ("CreateContainerConfigError", "Misconfigured", State::Fault, false),
        ("CrashLoopBackOff", "Crashed", State::Fault, true),
    ] {
        let found = alone(&pod("", &format!("state: {{waiting: {{reason: {word}}}}}")));
        assert_eq!((found.reason(), found.state(), found.keeps_failing()), (reason, state, keeps_failing), "{word}");
    }
}

#[test]
fn the_state_of_the_whole_pod_comes_before_its_containers() {
    for (yaml, reason) in [
        ("spec: {}", "AwaitingScheduler"),
        ("spec: {schedulingGates: [{name: wait}]}", "SchedulingGated"),
        ("status: {conditions: [{type: PodScheduled, status: 'False'}]}", "Unschedulable"),
        ("status: {conditions: [{type: Ready, status: 'False', reason: NodeNotReady}]}", "NodeNotReady"),
        ("status: {phase: Failed, reason: Evicted}", "PodFailed"),
        ("{metadata: {deletionTimestamp: '2027-01-01T00:00:00Z'}, status: {phase: Failed}}", "Terminating"),
        ("{spec: {nodeName: a}, status: {phase: Running}}", "NotReady"),
    ] {
        assert_eq!(alone(&parse(yaml)).reason(), reason, "{yaml}");
    }
}

#[test]
fn a_failing_container_explains_more_than_a_starting_one() {
    let mut pod = pod("", RUNNING);
    pod.spec_mut().containers.push(parse("{name: db, image: absent}"));
    pod.status_mut().container_statuses.push(parse("{name: db, state: {waiting: {reason: ImagePullBackOff}}}"));
    assert_eq!(alone(&pod).message(), "container db cannot get the image absent (ImagePullBackOff)");
}

#[test]
fn a_recorded_kill_names_its_probe_whatever_the_exit_code() {
    let killed_for = Some(FailedProbe { kind: ProbeKind::Liveness, error: ProbeError::ConnectionRefused });
    for code in [0, 1, 137] {
        let found = alone(&exited(LIVENESS, code, 3_600, Some(ExitDetails { killed_for, ..ExitDetails::default() })));
        let expected = "container app was killed after failing its liveness probe (TCP port 9090): connection refused";
        assert_eq!((found.reason(), found.message().as_str()), ("LivenessProbeFailed", expected));
    }
}

#[test]
fn a_kill_is_guessed_only_if_the_node_records_none() {
    assert!(alone(&exited(LIVENESS, 143, 5, None)).message().contains("probably after a failed liveness"));

    let recorded = exited(LIVENESS, 143, 5, Some(ExitDetails::default()));
    assert_eq!(alone(&recorded).message(), "container app has exited with code 143");

    let stopped = exited(LIVENESS, 143, 5, Some(ExitDetails { is_stopped: true, ..ExitDetails::default() }));
    assert_eq!(alone(&stopped).cause, Cause::Stopped);
}

#[test]
fn only_a_clean_exit_after_a_long_run_is_planned() {
    for (code, run_s, time_divisor, reason) in [
        (0, 120, 1, "PlannedRestart"),
        (0, 119, 1, "ExitedEarly"),
        (0, -3_600, 1, "ExitedEarly"),
        (1, 3_600, 1, "Crashed"),
        (0, 25, 60, "PlannedRestart"),
        (0, 1, 600, "ExitedEarly"),
    ] {
        let pod = exited(LIVENESS, code, run_s, Some(ExitDetails::default()));
        let found = diagnose(&pod, &Context { time_divisor, ..Context::default() });
        assert_eq!((found.reason(), found.is_fault()), (reason, reason != "PlannedRestart"), "{code} after {run_s} s");
    }
}

#[test]
fn the_start_after_a_planned_restart_does_not_include_the_back_off() {
    for (code, since_s) in [(0, 600), (1, 300)] {
        let mut pod = exited("", code, 200, None);
        pod.set_condition("Ready", "False", "", "", Time::from_unix(300, 0));
        app(&mut pod).state = Some(parse("running: {startedAt: '1970-01-01T00:10:00Z'}"));
        assert_eq!(alone(&pod).since, Some(Time::from_unix(since_s, 0)));
    }
}

#[test]
fn planned_restarts_do_not_count_towards_a_later_crash() {
    let pod = exited("", 1, 200, Some(ExitDetails { settled_runs: 8, ..ExitDetails::default() }));
    assert!(matches!(alone(&pod).cause, Cause::Crashed(Crash { exits: 2, restarts: 9, .. })));
}

#[test]
fn an_unready_container_names_its_probe_and_is_overdue_after_its_allowance() {
    let spec = "ports: [{name: web, containerPort: 8080}], \
        readinessProbe: {httpGet: {port: web, path: '/up?token=hunter2'}, initialDelaySeconds: 100, periodSeconds: 10}";
    let mut pod = pod(spec, RUNNING);
    let failed = FailedProbe { kind: ProbeKind::Readiness, error: ProbeError::HttpStatus { code: 503 } };
    app(&mut pod).probe_failure = Some(failed.into());

    let found = alone(&pod);
    let expected = "container app has not passed its readiness probe (GET /up on port 8080): HTTP status 503";
    assert_eq!(found.message(), expected);
    assert_eq!([169, 170].map(|seconds| found.is_fault_at(Time::from_unix(seconds, 0))), [false, true]);

    pod.set_condition("Ready", "False", "", "", Time::from_unix(120, 0));
    assert_eq!(alone(&pod).cause, Cause::NoLongerReady);

    app(&mut pod).restarting = true;
    assert!(!alone(&pod).is_fault(), "a requested restart is no failure");
}

#[test]
fn probe_failures_survive_the_api_and_unknown_ones_are_tolerated() {
    for kind in 1..=4 {
        for outcome in 0..=9 {
            let failure = ProbeFailure { kind, outcome, code: 0 };
            assert_eq!(FailedProbe::of(failure).map(ProbeFailure::from), Some(failure));
        }
    }

    assert_eq!(FailedProbe::of(ProbeFailure { kind: 1, outcome: 99, code: 0 }).unwrap().error, ProbeError::Other);
    assert_eq!(parse::<ProbeError>("type: OfALaterRelease"), ProbeError::Other);
}

#[test]
fn lookups_and_events_explain_a_pod_that_does_not_start() {
    let mut pod = pod("volumeMounts: [{name: v, mountPath: /v}]", CREATING);
    pod.spec_mut().volumes.push(parse("{name: v, configMap: {name: settings, items: [{key: url, path: url}]}}"));
    pod.spec_mut().volumes.push(parse("{name: unmounted, secret: {secretName: tls}}"));
    assert_eq!(Vec::from_iter(references(&pod)), [(Kind::ConfigMap, "settings".to_owned())]);

    let with_key = |key: &str| Lookup::Exists { keys: [key.to_owned()].into() };
    for (result, warning, reason, is_blocked) in [
        (Lookup::Missing, Some("cannot mount"), "ConfigMapMissing", true),
        (with_key("other"), None, "ConfigMapKeyMissing", true),
        (with_key("url"), None, "Creating", false),
        (Lookup::Unknown, None, "Creating", false),
        (Lookup::Unknown, Some("cannot mount"), "CannotStart", false),
    ] {
        let lookup = |_: Kind, _: &str| result.clone();
        let found = diagnose(&pod, &Context { warning, lookup: Some(&lookup), ..Context::default() });
        assert_eq!((found.reason(), found.is_blocked(), found.remedy().is_some()), (reason, is_blocked, is_blocked));
    }
}

#[test]
fn a_warning_counts_until_a_container_of_that_pod_starts() {
    let event = |version: i32, uid: &str, reason: &str| -> Event {
        let fields = format!("involvedObject: {{uid: {uid}}}, reason: {reason}, message: event {version}");
        parse(&format!("{{metadata: {{resourceVersion: '{version}'}}, {fields}}}"))
    };
    let events = [event(9, "u", "FailedMount"), event(10, "other", "FailedMount"), event(11, "u", "Started")];

    let pod = pod("", CREATING);
    assert_eq!(node_warning(&pod, &events[..2]), Some("event 9"));
    assert_eq!(node_warning(&pod, &events), None);
}

#[test]
fn json_has_the_typed_cause_and_no_container_output() {
    let json = serde_json::to_value(alone(&exited("", 3, 1, None))).unwrap();
    assert_eq!(json["state"], "Fault");
    assert_eq!(json["cause"]["exit"], serde_json::json!({"type": "Code", "code": 3}));
    assert!(!json.to_string().contains("hunter2"), "{json}");
}

#[test]
fn the_remedy_names_a_node_selector_that_rejects_a_node() {
    for (message, is_named) in [("didn't match Pod's node affinity/selector", true), ("Insufficient memory", false)] {
        let mut waiting: Pod = parse("{spec: {nodeSelector: {disk: nvme}}}");
        waiting.status_mut().set_condition("PodScheduled", "False", "Unschedulable", message, Time::from_unix(1, 0));

        assert_eq!(alone(&waiting).remedy().unwrap_or_default().contains("disk=nvme"), is_named, "{message}");
    }
}

#[test]
fn the_remedy_for_a_drained_node_is_to_uncordon_it() {
    let mut waiting: Pod = parse("{spec: {nodeSelector: {disk: nvme}}}");
    let message = "1 node(s) didn't match Pod's node affinity/selector, 1 node(s) were unschedulable";
    waiting.status_mut().set_condition("PodScheduled", "False", "Unschedulable", message, Time::from_unix(1, 0));

    let remedy = alone(&waiting).remedy().expect("a remedy");
    assert!(remedy.starts_with("if the pod belongs on a cordoned node, run minictl uncordon"), "{remedy}");
}

#[test]
fn an_image_without_a_registry_must_not_always_be_pulled() {
    for (image, policy, is_advised) in
        [("minipod.local/web", "Always", true), ("minipod.local/web", "IfNotPresent", false), ("web", "Always", false)]
    {
        let mut waiting = pod(&format!("imagePullPolicy: {policy}"), "state: {waiting: {reason: ErrImagePull}}");
        waiting.spec_mut().containers[0].image = image.into();

        assert_eq!(alone(&waiting).remedy().unwrap().contains("IfNotPresent"), is_advised, "{image} {policy}");
    }
}

#[test]
fn a_container_that_stays_exited_is_done_only_after_0_and_if_it_is_no_server() {
    for (policy, code, is_pod_ready, state, message) in [
        (r#""restart": "Never""#, 0, false, State::Done, "the pod has completed"),
        (r#""restart": "OnFailure""#, 0, false, State::Done, "the pod has completed"),
        (r#""restart": "Never""#, 3, false, State::Fault, "has exited with code 3, and is not restarted"),
        (r#""restart": "Never""#, 3, true, State::Fault, "has exited with code 3, and is not restarted"),
        (r#""restart": "Never", "server": true"#, 0, false, State::Fault, "with code 0 although it is a server"),
        (r#""restart": "Always""#, 0, false, State::Progress, "waits for its restart"),
    ] {
        let mut pod = exited("", code, 3_600, Some(ExitDetails::default()));
        app(&mut pod).state = app(&mut pod).last_state.replace(parse("terminated: {exitCode: 1, reason: Error}"));
        pod.set_condition("Ready", if is_pod_ready { "True" } else { "False" }, "", "", Time::default());

        let annotations = &mut pod.metadata.as_mut().unwrap().annotations;
        annotations.insert(container_exits::ANNOTATION.to_owned(), format!(r#"{{"app": {{{policy}}}}}"#));

        let found = alone(&pod);
        assert_eq!(found.state(), state, "{policy} {code}");
        assert!(found.message().contains(message), "{policy} {code}: {found}");
        assert_eq!(found.remedy().unwrap_or_default().contains("minictl compose start app"), state == State::Fault);
    }
}
