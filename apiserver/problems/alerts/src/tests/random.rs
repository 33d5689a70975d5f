//! Randomized alerting tests, with seeded sequences of problems and failures.

use std::collections::BTreeMap;

use super::*;

/// Longer than a takeover by another API server and the interval between two writes. Some server stores a problem that
/// lasts this long.
const LASTING_SECONDS: u64 = 60;

/// Each problem has a new name, so the receiver must get one firing and one resolved notification for each name.
fn history(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut world = World::new(random.usize(1..=3));
    world.has_summaries = random.u8(..4) > 0;
    let mut begun_at = BTreeMap::new();
    let mut ended_at = BTreeMap::new();
    for number in 0..25 {
        let index = random.usize(..world.servers.len());
        match random.u8(..9) {
            0 => world.restart(index),
            1..=3 => world.crash = random.choice([Crash::BeforeSave, Crash::AfterSave, Crash::AfterSend]),
            4 => world.refusal = world.refusal.take().map_or_else(|| refusal(random.u64(..100)), |_| None),
            5 => world.is_certain = !world.is_certain,
            6 => world.loses_responses = !world.loses_responses,
            7 => world.clock_shift = random.i64(-100_000_000..100_000_000),
            _ => world.servers[index].is_frozen = index > 0 && !world.servers[index].is_frozen,
        }

        if random.bool() && !world.problems.is_empty() {
            ended_at.insert(world.problems.remove(random.usize(..world.problems.len())).name, world.seconds);
        } else {
            let kind = random.choice(["NodeLost", "PodCrashing"]).expect("a kind");
            world.problems.push(problem(kind, &format!("p{number}")));
            begun_at.insert(format!("p{number}"), world.seconds);
        }
        world.run(LASTING_SECONDS + random.u64(..60));
    }
    ended_at.extend(world.problems.drain(..).map(|problem| (problem.name, world.seconds)));
    (world.refusal, world.is_certain, world.loses_responses) = (None, true, false);
    world.run(1_500);

    let mut begun = BTreeMap::new();
    let mut ended = BTreeMap::new();
    let mut repeats = 0;
    for (at, message) in &world.received {
        let mut is_repeat = false;
        // A new sender sends a reminder after a clock jump.
        for word in changes(message).split(' ').filter(|word| !word.starts_with('*')) {
            let name = word.trim_start_matches(['+', '-', '±']).to_owned();
            assert!(!word.starts_with('+') || !ended.contains_key(&name), "seed {seed}: {word} after its end");
            assert!(!word.starts_with('-') || begun.contains_key(&name), "seed {seed}: {word} before its beginning");
            assert!(word.starts_with('+') || *at > ended_at[&name], "seed {seed}: {word} is false");
            is_repeat |= !word.starts_with('-') && begun.insert(name.clone(), *at).is_some();
            is_repeat |= !word.starts_with('+') && ended.insert(name, *at).is_some();
        }
        repeats += usize::from(is_repeat);
    }
    assert!(begun.keys().eq(begun_at.keys()) && ended.keys().eq(begun_at.keys()), "seed {seed}: {begun:?} {ended:?}");
    assert!(repeats <= world.lost_after_send, "seed {seed}: {repeats} repeats");
    assert!(world.target.status.alarms.is_empty(), "seed {seed}");
}

#[test]
fn random_histories_lose_no_message_and_repeat_at_most_one_per_sender_crash() {
    (0..std::env::var("SEEDS").map_or(40, |seeds| seeds.parse().expect("a number"))).for_each(history);
}
