//! Tests what a receiver gets while problems are silenced.

use minipod_proto::silences::Silence;

use super::*;

fn silenced(problem: Problem) -> Problem {
    Problem { silence: Some(Default::default()), ..problem }
}

#[test]
fn a_silenced_problem_alerts_only_if_it_outlasts_the_silence() {
    let mut world = World::new(1);
    world.have(&[critical("a")], 5);
    assert_eq!(world.have(&[silenced(critical("a")), silenced(critical("b"))], 600), SILENCE);
    assert_eq!(world.have(&[silenced(critical("a"))], 600), SILENCE);
    assert_eq!(world.have(&[critical("a")], 11), ["+a"]);
}

#[test]
fn silencing_a_firing_alert_sends_no_resolution_escalation_or_reminder() {
    let mut world = World::new(1);
    world.have(&[critical("a"), problem("PodCrashing", "b"), problem("PodCrashing", "c"), critical("d")], 20);
    let later = [critical("a"), critical("b"), problem("PodCrashing", "c"), critical("d")];
    assert_eq!(world.have(&later.clone().map(silenced), 600), SILENCE);
    world.restart(0);
    assert_eq!(world.skip(2 * DAY), SILENCE);

    world.problems.pop();
    assert_eq!(world.run(100), ["-d"], "the receiver can close its incident");
    assert_eq!(world.have(&later[..3], 600), ["*a +b *c"]);
}

#[test]
fn a_silence_covers_a_datastore_outage() {
    let mut world = World::new(1);
    world.run(20);
    world.servers[0].is_cut_off = true;
    assert_eq!(world.have(&[silenced(problem("StoreDown", "store"))], 600), SILENCE);
    assert_eq!(world.have(&[problem("StoreDown", "store")], 20), ["+server1"]);
}

#[test]
fn a_typo_never_makes_a_silence_endless() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut accepted = 0;
    for _ in 0..2_000 {
        let mut value = r#"{"until": "2027-01-15T10:00:00Z", "comment": "new disk"}"#.to_owned();
        let index = random.usize(..value.len());
        value.replace_range(index..=index, random.choice(["", "\"", "}", "1", "ü", "\\n"]).expect("a piece"));
        if let Ok(silence) = Silence::parse("PodNotReady", &value) {
            assert!(silence.until.is_some(), "{value}");
            assert_eq!(Silence::parse("PodNotReady", &silence.to_value()), Ok(silence));
            accepted += 1;
        }
    }
    assert!(accepted > 0);
}
