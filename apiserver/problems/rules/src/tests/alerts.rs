//! Tests problems end to end, from the scenarios in `testdata` to the alerts that a receiver gets.

use std::{collections::BTreeSet, time::Duration};

use minipod_apiserver_alerts::{
    Moment, Notifier, NotifierInputs, NotifierStep, ProblemSnapshot, SaveOutcome, TargetProblems,
};
use minipod_proto::{
    alerts::{AlarmTarget, AlertFormat},
    v1::Time,
};
use serde_json::Value as Json;

use crate::scenario::Scenario;
use crate::{Problem, ProblemId, ProblemKind, ProblemReport};

/// How long the last problem list stays in effect. This is longer than all alerting delays.
const LAST_LIST_MS: i64 = 7_200_000;

/// The request bodies that an alert target receives for a sequence of timestamped problem lists.
fn messages(lists: &[(i64, ProblemReport)], format: AlertFormat) -> Vec<String> {
    let moment = |ms: i64| Moment { running: Duration::from_millis(ms.unsigned_abs()), wall: Time::from_unix_ms(ms) };
    let mut target = AlarmTarget::default();
    let mut bodies = Vec::new();
    target.spec.format = format;
    let mut notifier = Notifier::new("server", "server", Duration::ZERO, &target, moment(0));

    for (index, (start_ms, list)) in lists.iter().enumerate() {
        let problems = &Vec::from_iter(list.problems.iter().map(Problem::to_message));
        let unconfirmed = &Vec::from_iter(list.unconfirmed.iter().map(ProblemId::to_string));
        let found = ProblemSnapshot { problems, unconfirmed, is_certain: list.is_settled, in_namespace: |_, _| None };
        let findings = &TargetProblems::new(&target, found);
        let mut now_ms = *start_ms;
        let end_ms = lists.get(index + 1).map_or(start_ms + LAST_LIST_MS, |next| next.0);

        while now_ms <= end_ms {
            let now = moment(now_ms);
            match notifier.next(&NotifierInputs {
                now,
                target: &target,
                findings,
                secret: Ok(1),
                lacks_store: false,
                disk_failure: None,
                is_store_full: false,
                sender_heartbeat_age: None,
                own_heartbeat_age: None,
            }) {
                // The time steps grow, so that simulating a day takes few of them.
                NotifierStep::Wait(time) => now_ms += (time.as_millis() as i64).max((now_ms - start_ms) / 2),
                NotifierStep::Save(status) => {
                    target.status = status;
                    notifier.saved(SaveOutcome::Stored, now);
                }
                NotifierStep::Send(message) => {
                    bodies.extend(message.request().body);
                    notifier.delivered(None, now);
                }
            }
        }
    }

    bodies
}

/// The kinds for which a receiver gets a firing alert with a listed cause, and then its resolution. All formats must
/// agree.
pub(crate) fn notified_kinds(lists: &[(i64, ProblemReport)]) -> BTreeSet<ProblemKind> {
    let [webhook, ntfy, slack] =
        [AlertFormat::Alertmanager, AlertFormat::Ntfy, AlertFormat::Slack].map(|format| messages(lists, format));
    let mut open = BTreeSet::new();
    let mut notified = BTreeSet::new();
    for (index, body) in webhook.iter().enumerate() {
        let body: Json = serde_json::from_str(body).expect("JSON");
        for alert in body["alerts"].as_array().expect("alerts") {
            let text = |pointer| alert.pointer(pointer).and_then(Json::as_str).expect(pointer);
            let kind = ProblemKind::from_name(text("/labels/alertname")).expect("a kind");
            let cause = text("/annotations/description");
            let id = text("/fingerprint").to_owned();
            if text("/status") == "resolved" {
                notified.extend(open.remove(&id).then_some(kind));
            } else if open.insert(id) {
                let mut listed = lists.iter().flat_map(|(_, list)| &list.problems);
                assert!(listed.any(|problem| problem.id.kind == kind && problem.cause == cause), "{alert}");
                assert!(ntfy[index].contains(cause), "{cause}: {}", ntfy[index]);
            } else {
                continue;
            }
            assert!(ntfy[index].contains(kind.name()) && slack[index].contains(kind.name()), "{}", slack[index]);
        }
    }

    notified
}

/// `data/tests/alerts.rs` has the other kinds.
#[test]
fn a_receiver_is_alerted_to_each_kind_of_node_pod_and_workload_problem() {
    let mut untold = Vec::from_iter(ProblemKind::ALL.iter().filter(|kind| **kind <= ProblemKind::JobFailed));
    for text in super::SCENARIOS.join("\n").split("\n\n") {
        let mut scenario = Scenario::new();
        text.lines().filter(|line| !line.starts_with(['#', '='])).chain(["+1h"]).for_each(|line| scenario.play(line));
        let notified = notified_kinds(&scenario.lists);
        untold.retain(|kind| !notified.contains(kind));
    }
    assert!(untold.is_empty(), "no story has the beginning and the end of {untold:?}");
}

/// Pods without a workload are the worst case, because each has a problem of its own.
#[test]
fn a_thousand_pods_that_begin_to_crash_and_go_within_minutes_give_a_handful_of_messages() {
    let mut scenario = Scenario::new();
    let end = "{exitCode: 3, reason: Error, startedAt: NOW, finishedAt: NOW}";
    let state = "{waiting: {reason: CrashLoopBackOff, message: back-off 300s restarting}}";
    let status = format!("{{name: app, restartCount: 9, state: {state}, lastState: {{terminated: {end}}}}}");
    let pod =
        format!("{{spec: {{nodeName: a, containers: [{{name: app}}]}}, status: {{containerStatuses: [{status}]}}}}");
    for wave in 0..5 {
        (0..200).for_each(|number| scenario.step(&format!("put pod web-{wave}-{number} {pod}")));
        scenario.play("leader; +1m");
    }

    assert_eq!(scenario.report.problems.len(), 1_000);
    for wave in 0..5 {
        (0..200).for_each(|number| scenario.step(&format!("rm pod web-{wave}-{number}")));
        scenario.evaluate();
        scenario.play("+1m");
    }

    scenario.play("+1h");
    let bodies = messages(&scenario.lists, AlertFormat::Alertmanager);
    let last: Json = serde_json::from_str(bodies.last().expect("a message")).expect("JSON");
    assert!(bodies.len() <= 6 && last["status"] == "resolved", "{} messages, and the last is {last}", bodies.len());
}
