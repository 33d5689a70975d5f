//! Tests how critical problems get attention: escalations, their own back-off, and reminders.

use serde_json::{Value as Json, json};

use super::*;

fn warnings(count: usize) -> Vec<Problem> {
    (0..count).map(|number| problem("PodCrashing", &format!("app{number}"))).collect()
}

#[test]
fn a_rise_in_severity_resolves_the_warning_and_fires_a_critical_alert() {
    let mut world = World::with(1, target(AlertFormat::Alertmanager));
    assert_eq!(world.have(&[problem("PodCrashing", "a")], 11), ["+a"]);
    assert_eq!(world.have(&[critical("a")], 11), ["+a"]);
    assert_eq!(world.have(&[problem("PodCrashing", "a")], 30), SILENCE);
    assert_eq!(world.have(&[critical("a")], 100), SILENCE, "the receiver still has the critical alert");
    assert_eq!(world.have(&[], 100), ["-a"]);

    let mut states = Vec::new();
    let mut fingerprints = Vec::new();
    for (_, message) in &world.received {
        let body: Json = serde_json::from_str(&message.request().body.expect("a body")).expect("JSON");
        for alert in body["alerts"].as_array().expect("alerts") {
            states.push(json!([body["status"], alert["status"], alert["labels"]["severity"]]));
            fingerprints.push(alert["fingerprint"].clone());
        }
    }
    let wanted = json!([
        ["firing", "firing", "warning"],
        ["firing", "resolved", "warning"],
        ["firing", "firing", "critical"],
        ["resolved", "resolved", "critical"],
    ]);
    assert_eq!(Json::from(states), wanted);
    assert!(fingerprints[0] == fingerprints[1] && fingerprints[2] == fingerprints[3]);
}

#[test]
fn a_second_outage_is_sent_but_an_oscillating_severity_is_not() {
    let mut world = World::new(1);
    assert_eq!(world.have(&[critical("a")], 20), ["+a"]);
    for (eased_s, messages) in [(30, 0), (100, 1), (100, 0), (1_700, 0), (1_900, 1)] {
        assert_eq!(world.have(&[problem("PodCrashing", "a")], eased_s), SILENCE);
        assert_eq!(world.have(&[critical("a")], 20), vec!["*a"; messages], "after {eased_s} s as a warning");
    }
}

#[test]
fn a_further_failing_rule_repeats_the_alert_of_a_route_but_a_flapping_one_does_not() {
    let route = |count| [Problem { count, ..problem("RouteFailing", "a") }];
    let mut world = World::new(1);
    assert_eq!(world.have(&route(1), 20), ["+a"]);
    for (repaired_s, messages) in [(100, 1), (100, 0), (1_900, 1)] {
        assert_eq!(world.have(&route(1), repaired_s), SILENCE);
        assert_eq!(world.have(&route(2), 20), vec!["*a"; messages], "after {repaired_s} s with one rule");
    }
}

#[test]
fn a_rise_in_severity_survives_a_sender_crash() {
    for (crash, messages) in [(Crash::BeforeSave, 1), (Crash::AfterSave, 1), (Crash::AfterSend, 2)] {
        let mut world = World::new(3);
        world.have(&[problem("PodCrashing", "a")], 60);
        world.crash = Some(crash);
        assert_eq!(world.have(&[critical("a")], 200), vec!["+a"; messages], "{crash:?}");
        assert!(world.last_body().starts_with("CRITICAL (was a warning) PodCrashing"), "{crash:?}");
    }
}

#[test]
fn a_critical_problem_waits_neither_for_the_backoff_nor_for_the_space_of_warnings() {
    // A new problem, one with an alert of its own, and one in the overflow alert.
    for name in ["new", "app0", "app35"] {
        let mut world = World::new(1);
        for count in 1..=40 {
            world.have(&warnings(count), 15);
        }

        world.problems.retain(|problem| problem.name != name);
        world.problems.insert(0, critical(name));
        assert_eq!(world.run(11).len(), 1, "{name}");
        let body = world.last_body();
        let first = body.lines().next().expect("a line");
        assert!(first.starts_with("CRITICAL") && first.contains(name), "{body}");
    }
}

#[test]
fn critical_problems_share_one_daily_reminder_despite_restarts_and_clock_jumps() {
    let mut world = World::new(3);
    world.have(&[critical("a"), problem("PodCrashing", "minor")], 600);
    world.problems.push(problem("NodeLost", "b"));
    assert_eq!(world.run(600), ["+b"]);

    assert_eq!(world.skip(DAY / 2), SILENCE);
    world.restart(world.sender());
    assert_eq!(world.run(60), SILENCE);
    assert_eq!(world.skip(DAY / 2 - 1_300), SILENCE);
    assert_eq!(world.run(100), ["*a *b"]);
    assert!(world.last_body().starts_with("CRITICAL (still open) PodCrashing deployment/a"));

    let writes = world.writes;
    world.clock_shift = 100_000_000;
    assert_eq!(world.skip(DAY - 200), SILENCE);
    assert_eq!(world.writes, writes);

    world.problems[0].severity = "warning".to_owned();
    assert_eq!(world.run(300), ["*b"]);
}

#[test]
fn a_missing_or_future_notification_time_does_not_stop_reminders() {
    for (notified_at, age, messages) in [(None, 600, 0), (None, DAY, 1), (Some(Time::from_unix(2 * START, 0)), 600, 0)]
    {
        let mut world = World::new(1);
        world.have(&[critical("a")], 20);
        world.target.status.alarms[0].notified_at = notified_at;
        world.seconds += age;
        world.restart(0);
        assert_eq!(world.run(600), vec!["*a"; messages], "{notified_at:?} after {age} s");

        let next_day = [world.skip(DAY), world.run(60)].concat();
        assert_eq!(next_day, ["*a"], "{notified_at:?} after {age} s");
    }
}
