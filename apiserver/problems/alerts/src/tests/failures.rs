//! Tests alert delivery when the receiver, the sending API server or the datastore (`store`) fails.

use super::*;

#[test]
fn a_recovered_receiver_gets_all_missed_alerts_in_one_message() {
    let mut world = World::new(3);
    let [a, b, c] = ["a", "b", "c"].map(|name| problem("NodeLost", name));
    assert_eq!(world.have(&[a], 20), ["+a"]);

    world.refusal = refusal(0);
    world.have(&[b], 200);
    world.have(&[c], 200);
    assert_eq!(world.target.status.failure, "it is away");

    let writes = world.writes;
    world.run(3_600);
    assert_eq!(world.writes, writes, "the same failure needs no write");

    let pauses: Vec<u64> = world.attempts[1..].windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(pauses[..7], [10, 20, 40, 80, 160, 300, 300]);
    world.restart(world.sender());
    world.refusal = None;
    assert_eq!(world.run(400), ["-a ±b +c"]);
    assert_eq!((world.target.status.failing_since, world.target.status.failure.as_str()), (None, ""));
}

#[test]
fn a_retry_delay_from_a_receiver_applies_until_its_secret_changes() {
    let mut world = World::new(1);
    world.refusal = refusal(120);
    world.have(&[problem("NodeLost", "a")], 100);
    world.refusal = refusal(u64::MAX);
    world.run(4_000);
    assert_eq!(world.attempts, [11, 131, 3_731]);
    (world.refusal, world.secret) = (None, Ok(2));
    assert_eq!(world.run(1), ["+a"]);
}

#[test]
fn a_target_without_its_secret_fails_before_it_is_needed() {
    let mut world = World::new(1);
    world.secret = Err("the Secret is missing");
    world.run(5);
    assert_eq!(world.target.status.failure, "the Secret is missing");

    world.secret = Ok(1);
    world.run(15);
    assert_eq!(world.target.status.failing_since, None);

    world.secret = Err("the Secret is missing");
    assert_eq!(world.have(&[problem("NodeLost", "a")], 100), SILENCE);
    world.secret = Ok(2);
    assert_eq!(world.run(1), ["+a"]);
}

#[test]
fn a_sender_crash_at_any_step_loses_nothing_and_repeats_at_most_one_message() {
    for servers in [1, 3] {
        for (crash, begun, ended) in [(Crash::BeforeSave, 1, 1), (Crash::AfterSave, 1, 1), (Crash::AfterSend, 2, 2)] {
            let mut world = World::new(servers);
            world.run(20);
            world.crash = Some(crash);
            assert_eq!(world.have(&[problem("NodeLost", "a")], 200), vec!["+a"; begun], "{crash:?}");
            world.crash = Some(crash);
            assert_eq!(world.have(&[], 300), vec!["-a"; ended], "{crash:?}");
        }
    }
}

#[test]
fn a_sender_that_wakes_from_a_freeze_repeats_nothing() {
    let mut world = World::new(3);
    world.have(&[problem("NodeLost", "a")], 5);
    let sender = world.sender();
    world.servers[sender].is_frozen = true;
    assert_eq!(world.run(60), ["+a"]);
    world.servers[sender].is_frozen = false;
    assert_eq!(world.run(600), SILENCE);
}

#[test]
fn a_server_that_loses_its_store_sends_the_alert_itself() {
    let mut world = World::new(3);
    assert_eq!(world.have(&[problem("NodeLost", "a")], 20), ["+a"]);
    world.servers[1..].iter_mut().for_each(|server| server.is_frozen = true);
    world.servers[0].is_cut_off = true;
    assert_eq!(world.run(50), SILENCE);
    world.servers[0].is_cut_off = false;
    assert_eq!(world.run(200), SILENCE, "a short loss is no problem");
    world.servers[0].is_cut_off = true;
    assert_eq!(world.have(&[problem("StoreDown", "store")], 3_600), ["+server1"], "and a has not ended");
    assert_eq!(world.received[1].1.alarms[0].cause, "the cause of store");
    world.servers[0].is_cut_off = false;
    assert_eq!(world.run(5), SILENCE);
    assert_eq!(world.have(&[problem("NodeLost", "a")], 600), ["-server1"], "the list's last word is no new problem");

    let mut world = World::new(1);
    world.target.spec.namespaces = vec!["shop".to_owned()];
    world.run(1);
    world.servers[0].is_cut_off = true;
    assert_eq!(world.run(600), SILENCE, "the datastore is no matter of a team");
}

#[test]
fn a_server_that_restarts_to_reconnect_to_its_store_resolves_the_alert() {
    for (refusal, begun, ended) in [(None, &["+server1"][..], "-server1"), (refusal(0), &[], "±server1")] {
        let mut world = World::new(1);
        world.run(20);
        (world.servers[0].is_cut_off, world.refusal) = (true, refusal);
        assert_eq!(world.run(600), begun);
        world.restart(0);
        assert_eq!(world.run(65), SILENCE);
        world.refusal = None;
        assert_eq!(world.run(600), [ended]);
        assert!(world.servers[0].notifier.outage().is_empty());
    }
}

#[test]
fn a_failed_disk_is_reported_at_once_and_only_once() {
    let mut world = World::new(1);
    world.run(20);
    world.servers[0].is_cut_off = true;
    world.servers[0].disk_failure = Some("the disk has failed");

    assert_eq!(world.run(20), ["+server1"]);
    assert_eq!(world.received[0].1.alarms[0].cause, "the disk has failed");

    world.restart(0);
    world.servers[0].is_cut_off = true;
    world.servers[0].disk_failure = Some("the disk has failed again");
    assert_eq!(world.run(600), SILENCE);

    world.restart(0);
    assert_eq!(world.run(600), ["-server1"]);
}

#[test]
fn clearing_the_status_resends_open_problems_to_a_new_receiver() {
    let mut world = World::new(3);
    assert_eq!(world.have(&[problem("NodeLost", "a")], 20), ["+a"]);
    world.target.status = Default::default();
    assert_eq!(world.run(600), ["+a"]);
}

#[test]
fn a_sender_that_is_cut_off_leaves_the_problems_to_the_others() {
    let mut world = World::new(3);
    world.run(20);
    world.servers[0].is_cut_off = true;
    assert_eq!(world.have(&[problem("NodeLost", "a")], 600), ["+a", "+server1"]);
    world.servers[0].is_cut_off = false;
    assert_eq!(world.run(600), ["-server1"]);
}

#[test]
fn a_sender_that_is_last_to_write_after_a_full_store_is_not_replaced() {
    let mut world = World::new(3);
    world.run(30);
    world.is_full = true;
    assert_eq!(world.have(&[problem("StoreDown", "full")], 120), ["+full"]);

    let sender = world.sender();
    world.is_full = false;
    world.servers[sender].is_frozen = true;
    assert_eq!(world.run(GRACE.as_secs() - 1), SILENCE);
    assert_eq!(world.sender(), sender);

    world.servers[sender].is_frozen = false;
    assert_eq!(world.run(120), SILENCE);
}

#[test]
fn a_full_store_silences_no_alert() {
    let mut world = World::new(3);
    world.run(20);
    world.is_full = true;
    assert_eq!(world.have(&[problem("StoreDown", "full")], 500), ["+full"]);
    assert_eq!(world.run(3_600), ["+full", "+full"], "the others cannot know that the sender lives");
    world.is_full = false;
    assert_eq!(world.have(&[], 600), ["-full"]);
}

#[test]
fn a_write_without_an_answer_repeats_nothing() {
    let mut world = World::new(3);
    world.loses_responses = true;
    assert_eq!(world.have(&[problem("NodeLost", "a")], 200), ["+a"]);
    assert_eq!(world.have(&[], 200), ["-a"]);
}

#[test]
fn a_late_message_has_the_newest_description_and_announces_no_fixed_problem_as_open() {
    let mut world = World::new(1);
    let changed = |name, severity: &str| {
        let cause = "new".to_owned();
        let command = "new".to_owned();
        Problem { severity: severity.to_owned(), cause, command, ..problem("PodCrashing", name) }
    };
    let [notified, open, fixed] = ["told", "open", "mended"].map(|name| problem("PodCrashing", name));
    world.have(std::slice::from_ref(&notified), 100);
    world.refusal = refusal(600);
    world.have(&[notified, open, fixed], 100);
    let writes = world.writes;
    let newer = ["told", "open", "mended"].map(|name| changed(name, "critical"));
    world.have(&newer, 490);
    assert_eq!(world.writes, writes, "a new cause needs no write");
    world.refusal = None;
    assert_eq!(world.have(&newer[..2], 30), ["+told +open ±mended"]);
    let alerts = &world.received[1].1.alarms;
    assert!(alerts.iter().all(|alert| alert.cause == "new" && alert.command == "new"), "{alerts:?}");
    assert_eq!(Vec::from_iter(alerts.iter().map(|alert| &alert.severity)), ["critical"; 3]);

    let mut world = World::new(1);
    (world.target.spec.min_severity, world.refusal) = (minipod_proto::alerts::MinSeverity::Critical, refusal(0));
    world.have(&[changed("a", "critical")], 100);
    world.refusal = None;
    assert_eq!(world.have(&[changed("a", "warning")], 300), ["+a"]);
    assert_eq!(world.received[0].1.alarms[0].severity, "warning");
}

#[test]
fn a_new_annotation_ends_the_backoff_after_a_failure() {
    let mut world = World::new(3);
    world.refusal = refusal(0);
    world.have(&[problem("NodeLost", "a")], 700);
    world.refusal = None;
    assert_eq!(world.run(10), SILENCE);
    world.target.metadata.annotations.insert("tested".to_owned(), "now".to_owned());
    assert_eq!(world.run(1), ["+a"]);
    assert_eq!(world.target.status.failing_since, None);
}

#[test]
fn a_sender_whose_level_lacks_a_new_format_is_replaced() {
    let mut world = World::new(3);
    world.run(20);
    let old = world.sender();
    world.target.spec.format = AlertFormat::Telegram;

    // The old server stays alive, but cannot read the target.
    world.servers[old].is_frozen = true;
    for _ in 0..60 {
        world.servers[old].summary_at = world.seconds;
        world.have(&[problem("NodeLost", "a")], 1);
    }
    assert_eq!(world.received.len(), 1);
}
