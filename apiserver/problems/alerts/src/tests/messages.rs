//! Tests which messages an alert target gets when delivery works. Each alert is about a *problem*,
//! a lasting bad state. One *overflow* alert (`further`) covers the problems beyond a per-kind limit.

use minipod_proto::alerts::MinSeverity;

use super::*;
use crate::tracker::MAX_INDIVIDUAL_ALERTS;

#[test]
fn a_problem_sends_one_firing_and_one_resolved_message() {
    for (servers, has_summaries) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut world = World::new(servers);
        world.has_summaries = has_summaries;
        assert_eq!(world.run(600), SILENCE);
        assert_eq!(world.writes, usize::from(has_summaries), "only the choice of the sender");

        let a = problem("NodeLost", "a");
        let b = problem("PodCrashing", "b");
        assert_eq!(world.have(std::slice::from_ref(&a), 5), SILENCE);
        assert_eq!(world.have(&[a, b], 6), ["+a +b"], "problems that begin together share a message");

        let writes = world.writes;
        world.problems[0].cause = "another cause".to_owned();
        world.clock_shift = -365 * 86_400;
        assert_eq!(world.run(3_600), SILENCE);
        assert_eq!(world.writes, writes, "open problems need no write");
        assert_eq!(world.have(&[], 69), SILENCE);
        assert_eq!(world.run(2), ["-a -b"]);
        assert_eq!(world.received[1].1.alarms[0].cause, "the cause of a", "a resolution repeats the announced cause");

        let writes = world.writes;
        assert_eq!(world.run(3_600), SILENCE);
        assert_eq!((world.writes, world.target.status.alarms.len()), (writes, 0));
        assert_eq!(world.have(&[problem("NodeLost", "a")], 11), ["+a"], "an ended problem can begin again");
    }
}

#[test]
fn a_thousand_workloads_that_begin_to_crash_over_ten_minutes_give_a_handful_of_messages() {
    let mut world = World::new(1);
    let all: Vec<Problem> = (0..1_000).map(|number| problem("PodCrashing", &format!("app{number}"))).collect();
    for step in 1..=100 {
        world.have(&all[..step * 10], 6);
    }
    assert_eq!(world.received.len(), 4);
    let with_node = [&all[..], &[problem("NodeLost", "n")]].concat();
    assert_eq!(world.have(&with_node, 11), ["+further objects +n"], "another kind does not wait");
    let status = &world.target.status;
    assert_eq!(status.alarms.len(), MAX_INDIVIDUAL_ALERTS + 2);
    assert!(serde_json::to_string(status).expect("JSON").len() < 40_000 && world.writes < 80, "{}", world.writes);
    let text = world.received.last().expect("a message").1.request().body.expect("a body");
    assert!(text.starts_with("CRITICAL NodeLost node/n") && text.contains("of this kind is 970"), "{text}");

    // One problem in the overflow alert remains, so the target must not be told that all is well.
    let notified = world.have(&all[999..], 900);
    assert!(notified.len() == 1 && notified[0].contains("-app0") && !notified[0].contains("further"), "{notified:?}");
    assert_eq!(world.have(&[], 1_000), ["-further objects"]);
}

#[test]
fn a_problem_beyond_the_listing_limit_still_triggers_an_alert() {
    let mut world = World::new(1);
    let all: Vec<Problem> =
        (0..MAX_INDIVIDUAL_ALERTS + 2).map(|number| problem("PodFailed", &format!("p{number}"))).collect();
    assert_eq!(world.have(&all[..=MAX_INDIVIDUAL_ALERTS], 100).len(), 1);
    assert_eq!(world.have(&all, 100), ["+further objects"]);
}

#[test]
fn a_flapping_problem_stays_open() {
    for period in [20, 100, 300, 1_500] {
        let mut world = World::new(1);
        for _ in 0..8 {
            world.have(&[problem("NodeLost", "a")], period);
            world.have(&[], period);
        }
        world.run(3_000);
        let notified: Vec<String> = world.received.iter().map(|(_, message)| changes(message)).collect();
        assert_eq!(notified, if period < 60 { &["+a", "-a"][..] } else { &["+a", "-a", "+a", "-a"] }, "{period}");
    }
}

#[test]
fn no_alert_resolves_while_the_problem_list_may_be_incomplete() {
    let mut world = World::new(1);
    let a = problem("PodCrashing", "a");
    assert_eq!(world.have(std::slice::from_ref(&a), 20), ["+a"]);

    world.have(&[], 50);
    world.is_certain = false;
    assert_eq!(world.have(&[problem("NodeLost", "b")], 600), ["+b"], "a beginning is true in any list");

    world.is_certain = true;
    assert_eq!(world.run(50), SILENCE, "the wait for the end begins again");
    world.unconfirmed = vec![a.id];
    assert_eq!(world.run(600), SILENCE);

    world.unconfirmed.clear();
    assert_eq!(world.run(80), ["-a"]);
}

#[test]
fn a_target_gets_only_alerts_of_its_namespaces_and_severity() {
    let mut world = World::new(1);
    world.target.spec.namespaces = vec!["shop".to_owned()];
    let other = Problem { namespace: "bank".to_owned(), ..problem("PodCrashing", "other") };
    let harmful = Problem { affected_pods: [("shop".to_owned(), 2)].into(), ..problem("NodeLost", "harmful") };
    let own = problem("PodCrashing", "own");
    assert_eq!(world.have(&[other, problem("NodeLost", "idle"), harmful.clone(), own], 20), ["+harmful +own"]);
    assert_eq!(world.target.status.alarms[0].cause, "for the team");
    let text = world.received[0].1.request().body.expect("a body");
    assert!(text.contains("node/harmful (affects shop), ") && text.contains("deployment/own in shop, "), "{text}");
    world.unconfirmed = vec![harmful.id];
    world.problems.remove(2);
    assert_eq!(world.run(200), SILENCE);
    world.target.spec.namespaces = vec!["bank".to_owned()];
    assert_eq!(world.run(200), ["+other"], "a problem outside of the namespaces has not ended");
    assert_eq!(world.received[1].1.alarms.len(), 1, "the next team sees nothing of the last one");

    let mut world = World::new(1);
    world.target.spec.min_severity = MinSeverity::Critical;
    assert_eq!(world.have(&[problem("PodCrashing", "a")], 100), SILENCE);
    world.problems[0].severity = "critical".to_owned();
    assert_eq!(world.run(100), ["+a"]);
    assert_eq!(world.have(&[problem("PodCrashing", "a")], 200), SILENCE, "a lower severity is no end");
}

#[test]
fn a_target_is_notified_only_of_failures_of_other_targets() {
    let failing = |name| Problem { object_kind: "AlarmTarget".to_owned(), ..problem("AlarmTargetFailing", name) };
    assert_eq!(World::new(1).have(&[failing("ops"), failing("chat")], 20), ["+chat"]);
}

#[test]
fn logs_are_fetched_only_on_request_and_for_new_alerts() {
    let crash = |number| Problem { pod: "p".into(), container: "c".into(), ..problem("PodCrashing", number) };
    for (with_logs, wanted) in [(false, 0), (true, 4)] {
        let mut world = World::new(1);
        world.target.spec.with_logs = with_logs;
        world.have(&["1", "2", "3", "4"].map(crash), 20);
        world.have(&[crash("1")], 100);
        let logs: Vec<usize> = world.received.iter().map(|(_, message)| message.wanted_logs.len()).collect();
        assert_eq!(logs, [wanted, 0]);
    }
}

#[test]
fn a_heartbeat_is_one_call_a_minute_without_a_write() {
    let mut world = World::with(3, target(AlertFormat::Heartbeat));
    world.have(&[problem("NodeLost", "a")], 10);
    let writes = world.writes;
    world.run(230);
    assert_eq!((world.attempts.as_slice(), world.writes), (&[1, 61, 121, 181][..], writes));
    assert!(world.target.status.alarms.is_empty() && world.target.status.delivered_at.is_some());
    let sender = world.sender();
    world.servers[sender].is_frozen = true;
    assert_eq!(world.run(30).len(), 1, "another server goes on");
    world.is_full = true;
    assert_eq!(world.run(1_000), SILENCE);
    world.is_full = false;
    world.servers.iter_mut().for_each(|server| server.is_cut_off = true);
    assert_eq!(world.run(300), SILENCE);
    world.servers.iter_mut().for_each(|server| server.is_cut_off = false);
    assert_eq!(world.run(30).len(), 1);

    let mut world = World::with(3, target(AlertFormat::Heartbeat));
    world.has_summaries = false;
    world.run(100);
    let writes = world.writes;
    assert!(world.run(600).len() >= 10 && world.writes == writes, "servers without nodes rest too");
}
