//! `minictl why`: explains why a pod is pending or not ready. Also covers its injected sidecars (`PodSidecar`), an
//! unreachable ("silent") node, and a pod that sleeps (is paused) while idle.

use std::fmt::Write as _;

use minipod_diagnosis::{Context, Diagnosis, diagnose, last_crash};
use minipod_proto::encryption::NETWORK_UNAVAILABLE;
use minipod_proto::sleep::POD_CONDITION;
use minipod_proto::v1::{ContainerStatus, Event, Node, NodeCondition, Pod, PodSidecar, Time};
use minipod_proto::{Resource, resize, unwritable};

use super::sleep;
use crate::container_states::statuses;
use crate::view::pod_status::summary;
use crate::view::{age, columns, injected_sidecars, text};

/// Maximum number of events that are shown, the newest first.
const EVENTS: usize = 10;

/// Explains the state of a pod. `reasons` is the scheduler's current explanation if the pod has no node, and otherwise
/// the text of [`node_problems`]. If the scheduler has not responded, the explanation uses the last message that the
/// scheduler wrote into the pod's status.
pub fn why(pod: &Pod, reasons: Option<&str>, events: &[Event], now: Time) -> String {
    let context = Context { warning: minipod_diagnosis::node_warning(pod, events), ..Context::default() };
    with_diagnosis(pod, &diagnose(pod, &context), reasons, events, now)
}

/// Like [`why`], for a caller that has already diagnosed the pod.
pub(crate) fn with_diagnosis(
    pod: &Pod,
    diagnosis: &Diagnosis,
    reasons: Option<&str>,
    events: &[Event],
    now: Time,
) -> String {
    let mut out = String::new();
    let location = match pod.node_name() {
        Some(node) => format!("on {node}"),
        None => "on no node".to_owned(),
    };
    line(&mut out, 0, &format!("pod {}: {}, {location}", pod.key(), summary(pod).status));
    causes(&mut out, pod, diagnosis);
    scheduling(&mut out, pod, reasons, now);
    containers(&mut out, pod);
    conditions(&mut out, pod, now);
    unfinished_resize(&mut out, pod, now);
    if let Some(sleep) = sleep::of_pod(pod, now) {
        line(&mut out, 0, &sleep);
    }
    if !pod.status().message.is_empty() {
        line(&mut out, 0, &format!("status: {}", pod.status().message));
    }

    let mut newest: Vec<&Event> = events.iter().collect();
    newest.sort_by_key(|event| std::cmp::Reverse(columns::last_seen(event).map(|time| (time.seconds, time.nanos))));
    if !newest.is_empty() {
        line(&mut out, 0, "events, newest first:");
    }

    for event in newest.into_iter().take(EVENTS) {
        let times = if event.count > 1 { format!(" ({} times)", event.count) } else { String::new() };
        let seen = age::since(columns::last_seen(event), now);
        line(&mut out, 1, &format!("{seen} ago{times}: {}: {}", event.reason, event.message.trim_end()));
    }
    out
}

/// Adds the pod's diagnosis, and the crashes that it does not cover. [`scheduling`] describes a lack of nodes.
fn causes(out: &mut String, pod: &Pod, diagnosis: &Diagnosis) {
    if diagnosis.root.is_some() || (diagnosis.is_fault() && pod.node_name().is_some()) {
        cause(out, "cause", diagnosis);
    }
    // Most processes exit with an error on the termination signal.
    if pod.is_terminating() {
        return;
    }

    for crash in statuses(pod).filter_map(|status| last_crash(pod, status, &Context::default())) {
        if crash.container != diagnosis.container || crash.cause != diagnosis.cause {
            cause(out, "last crash", &crash);
        }
    }
}

fn cause(out: &mut String, title: &str, diagnosis: &Diagnosis) {
    line(out, 0, &format!("{title}: {diagnosis}"));
    if let Some(remedy) = diagnosis.remedy() {
        line(out, 1, &format!("fix: {remedy}"));
    }
}

/// Describes the problems of a pod's node. Empty if there are none. `node` is `None` if the node does not exist.
pub(crate) fn node_problems(name: &str, node: Option<&Node>, now: Time) -> String {
    let mut out = String::new();
    let Some(node) = node else {
        line(
            &mut out,
            0,
            &format!(
                "node {name} does not exist any more: its pods will be removed after 40 s; if the machine is to stay, restart its minipod-nodeagent"
            ),
        );
        return out;
    };

    let since_and_message = |condition: &NodeCondition| {
        format!("for {}: {}", age::since(condition.last_transition_time, now), condition.message)
    };
    match node.condition("Ready") {
        Some(ready) if ready.status == "True" => {}
        Some(ready) => line(&mut out, 0, &format!("node {name} is not ready {}", since_and_message(ready))),
        None => line(&mut out, 0, &format!("node {name} has never been ready")),
    }

    if minipod_proto::node_loss::is_marked_silent(node) {
        line(&mut out, 1, "its pods show what it said last; the log of minipod-nodeagent there says why");
        line(&mut out, 1, "if the machine runs, check its clock, its data disk and its way to the API server");
    } else if minipod_proto::node_loss::unreachable(node).is_some()
        && !node.is_ready()
        && !minipod_proto::node_loss::is_shut_down(node)
    {
        // A node that was not ready before it became unreachable keeps its reason.
        line(&mut out, 1, "that is what it said last: it is unreachable now");
    }

    // The Ready condition has the failure of the whole node.
    if let Some(disk) = unwritable::of_node(node) {
        line(&mut out, 1, &format!("fix: {}", disk.remedy(name)));
    }
    for volume in unwritable::disks(node).iter().filter(|disk| !disk.affects_node()) {
        line(&mut out, 0, &format!("node {name} {volume}"));
        line(&mut out, 1, &format!("fix: {}", volume.remedy(name)));
    }

    for problem in network_problems(name, node, now) {
        line(&mut out, 0, &problem);
    }
    out
}

/// Why a node's pods cannot reach pods on other nodes. Such pods can still be ready.
pub(crate) fn network_problems(name: &str, node: &Node, now: Time) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(range) = node.meta().annotations.get(minipod_proto::conditions::OUTSIDE_OF_RANGE) {
        let part = &node.spec().pod_cidr;
        problems
            .push(format!("node {name} has the pod addresses {part} outside of the cluster's {range}: minictl check"));
    }

    if let Some(cut_off) = node.condition(NETWORK_UNAVAILABLE).filter(|condition| condition.status == "True") {
        let since = age::since(cut_off.last_transition_time, now);
        problems.push(format!("node {name} does not reach all other nodes' pods for {since}: {}", cut_off.message));
    }
    problems
}

/// Adds the reason why the pod has no node, with a line for each node, or else the problems of the pod's node.
fn scheduling(out: &mut String, pod: &Pod, reasons: Option<&str>, now: Time) {
    let scheduled = pod.condition("PodScheduled");
    if pod.node_name().is_some() {
        return reasons.into_iter().flat_map(str::lines).for_each(|text| line(out, 0, text));
    }

    let Some(condition) = scheduled.filter(|condition| condition.status != "True") else {
        let gates: Vec<&str> = pod.spec().scheduling_gates.iter().map(|gate| gate.name.as_str()).collect();
        let scheduler = Some(pod.spec().scheduler_name.as_str()).filter(|name| !name.is_empty());
        let text = match gates.as_slice() {
            [] => {
                format!("scheduler {} has not looked at it yet: does it run?", scheduler.unwrap_or("default-scheduler"))
            }
            gates => format!("its scheduling gates are closed: {}", gates.join(", ")),
        };
        line(out, 0, &text);
        reasons.into_iter().flat_map(str::lines).for_each(|text| line(out, 1, text));
        return;
    };

    let since = age::since(condition.last_transition_time, now);
    line(out, 0, &format!("not scheduled for {since}: {}", condition.reason));
    reasons.unwrap_or(&condition.message).lines().for_each(|text| line(out, 1, text));
}

/// Adds the containers that are waiting, have failed or are not ready.
fn containers(out: &mut String, pod: &Pod) {
    let status = pod.status();
    for (what, container) in (status.init_container_statuses.iter().map(|container| ("init container", container)))
        .chain(status.container_statuses.iter().map(|container| ("container", container)))
    {
        if let Some(text) = reported_state(container) {
            match injected_sidecars::shown_version(pod, container) {
                Some(sidecar) => unready_sidecar(out, pod, sidecar, &text),
                None => line(out, 0, &format!("{what} {}: {text}", container.name)),
            }
        }
    }

    for sidecar in injected_sidecars::incoming(pod) {
        if let Some(text) = injected_sidecars::problem(pod, sidecar) {
            unready_sidecar(out, pod, sidecar, &text);
        }
    }
}

fn unready_sidecar(out: &mut String, pod: &Pod, sidecar: &PodSidecar, problem: &str) {
    line(out, 0, &format!("{}: {problem}", injected_sidecars::title(sidecar)));
    line(out, 1, &format!("more: {}", injected_sidecars::why_command(pod, sidecar)));
}

/// A container's state as its node reports it. `None` if it is ready or has exited with code 0.
fn reported_state(container: &ContainerStatus) -> Option<String> {
    let state = container.state.clone().unwrap_or_default();
    let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let ended = |ended: &minipod_proto::v1::ContainerStateTerminated| {
        let how = if ended.signal > 0 {
            format!("signal {}", ended.signal)
        } else {
            format!("exit code {}", ended.exit_code)
        };
        let message = if ended.message.is_empty() { String::new() } else { format!(": {}", ended.message.trim_end()) };
        format!("{} ({how}){message}", ended.reason)
    };
    let before = last.map(|last| format!("; before: {}", ended(last))).unwrap_or_default();
    if let Some(waiting) = state.waiting {
        let message = if waiting.message.is_empty() { String::new() } else { format!(": {}", waiting.message) };
        let reason = if waiting.reason.is_empty() { "waiting" } else { waiting.reason.as_str() };
        return Some(format!("{reason}{message}{before}"));
    }

    if let Some(terminated) = state.terminated {
        return (terminated.exit_code != 0).then(|| format!("ended: {}", ended(&terminated)));
    }
    (state.running.is_some() && !container.ready).then(|| format!("runs, not ready{before}"))
}

/// Adds the conditions that are not True and have a reason or a message.
fn conditions(out: &mut String, pod: &Pod, now: Time) {
    // For a pod without a node, the function `scheduling` has already described the condition PodScheduled.
    let is_described = |kind: &str| kind == POD_CONDITION || (kind == "PodScheduled" && pod.node_name().is_none());
    for condition in pod
        .status()
        .conditions
        .iter()
        .filter(|condition| condition.status != "True" && !is_described(&condition.r#type))
    {
        if condition.reason.is_empty() && condition.message.is_empty() {
            continue;
        }
        let since = age::since(condition.last_transition_time, now);
        let detail = [condition.reason.as_str(), condition.message.as_str()].join(" ");
        line(out, 0, &format!("not {} for {since}: {}", condition.r#type, detail.trim()));
    }
}

/// Adds a resize that waits for capacity, or that the node has not completed.
fn unfinished_resize(out: &mut String, pod: &Pod, now: Time) {
    for (kind, state) in [(resize::PENDING, "pending"), (resize::IN_PROGRESS, "in progress")] {
        if let Some(condition) = pod.condition(kind).filter(|condition| condition.status == "True") {
            let since = age::since(condition.last_transition_time, now);
            let text = format!("a resize is {state} for {since}: {} {}", condition.reason, condition.message);
            line(out, 0, text.trim_end_matches([' ', ':']));
        }
    }
}

fn line(out: &mut String, depth: usize, content: &str) {
    let _ = writeln!(out, "{}{}", "  ".repeat(depth), text::line(content));
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_proto::v1::{Object, object};

    use super::*;

    #[test]
    fn a_pod_terminated_by_deletion_is_not_shown_as_failed() {
        let mut pod: Pod = serde_json::from_str(r#"{"status": {"phase": "Failed"}}"#).expect("a pod");
        assert!(crate::view::pod_problem::first_problem([&pod]).is_some_and(|text| text.contains("has failed")));
        pod.meta_mut().deletion_timestamp = Some(Time::default());
        assert!(
            crate::view::pod_problem::first_problem([&pod]).is_some_and(|text| text.contains("the deleted pod waits"))
        );
    }

    const CASES: &str = include_str!("../../../testdata/why.txt");

    #[test]
    fn why_explains_each_pod_reason() {
        let mut checked = 0;
        for case in CASES.split("\n=====\n") {
            let (objects, expected) = case.split_once("\n-----\n").expect("objects and text");
            let objects: Vec<Object> = manifest::parse(objects).unwrap_or_else(|problems| panic!("{problems}\n{case}"));
            let pod = objects[0].as_pod().expect("the pod first");
            let events: Vec<Event> = objects
                .iter()
                .filter_map(|object| match &object.kind {
                    Some(object::Kind::Event(event)) => Some(event.clone()),
                    _ => None,
                })
                .collect();
            assert_eq!(why(pod, None, &events, Time::from_unix(1_790_000_000, 0)).trim_end(), expected.trim_end());
            checked += 1;
        }

        assert_eq!(checked, 6);
    }

    #[test]
    fn an_unreachable_or_partitioned_node_is_reported() {
        let then = Time::from_unix(1_790_000_000, 0);
        let now = Time::from_unix(1_790_000_060, 0);
        let problems_with = |conditions: &[(&str, &str, &str)]| {
            let mut node = Node::default();
            for (kind, status, message) in conditions {
                node.status_mut().set_condition(kind, status, "", message, then);
            }
            node_problems("a", Some(&node), now)
        };

        let well = ("Ready", "True", "");
        assert_eq!(problems_with(&[well, ("NetworkUnavailable", "False", "")]), "");
        let unreachable = problems_with(&[("Ready", "Unknown", "not heard from")]);
        assert!(
            unreachable.starts_with("node a is not ready for 60s: not heard from\n  its pods show"),
            "{unreachable}"
        );
        assert!(unreachable.contains("check its clock, its data disk"), "{unreachable}");
        assert_eq!(problems_with(&[("Ready", "False", "no network")]), "node a is not ready for 60s: no network\n");

        let mut both = Node::default();
        both.status_mut().set_condition("Ready", "False", "DNSFailed", "no names", then);
        minipod_proto::node_loss::set_unreachable(&mut both, now);
        assert!(
            node_problems("a", Some(&both), now)
                .ends_with("no names\n  that is what it said last: it is unreachable now\n")
        );

        let cut_off = problems_with(&[well, ("NetworkUnavailable", "True", "no way to b")]);
        assert_eq!(cut_off, "node a does not reach all other nodes' pods for 60s: no way to b\n");
        let mut outside = Node::default();
        outside
            .meta_mut()
            .annotations
            .insert(minipod_proto::conditions::OUTSIDE_OF_RANGE.into(), "10.99.0.0/16".into());
        assert!(node_problems("a", Some(&outside), now).contains("outside of the cluster's 10.99.0.0/16"));
        assert!(node_problems("a", None, now).contains("does not exist"));
    }

    #[test]
    fn an_unfinished_resize_is_reported() {
        for (kind, reason, message, want) in [
            (resize::PENDING, "Deferred", "no room", "a resize is pending for 60s: Deferred no room\n"),
            (resize::IN_PROGRESS, "", "", "a resize is in progress for 60s\n"),
        ] {
            let condition = serde_json::json!({"type": kind, "status": "True", "reason": reason, "message": message,
                "lastTransitionTime": "2026-09-21T14:12:20Z"});
            let json = serde_json::json!({"status": {"conditions": [condition]}});
            let pod: Pod = serde_json::from_str(&json.to_string()).expect("a pod");
            let text = why(&pod, None, &[], Time::from_unix(1_790_000_000, 0));
            assert!(text.contains(want), "{text}");
        }
    }
}
