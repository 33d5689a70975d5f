//! The `mix` chaos test: rounds of random, overlapping disruptions. The seed alone determines the rounds, so a second
//! run reproduces them.

use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::case::{self, number_in};
use crate::disruptions::{Disruption, PodProcess};
use crate::network::Direction;
use crate::run::{Run, Setup};

/// No node loses its lease, which lets its failover-enabled pods run, if the disruptions of a round last less than
/// this. A lease lasts 22 s from a heartbeat, which may be 5 s old, and connections need a few seconds to recover.
const SHORT: Duration = Duration::from_secs(4);
/// Disruptions of this length cause an unreachable node's failover pods to be replaced.
const LONG_MS: u64 = 30_000;

/// A round's disruptions, each with the delay after it.
fn plan(rng: &mut Rng, nodes: &[String], servers: &[String], schedulers: &[String]) -> Vec<(Disruption, Duration)> {
    let mut daemons: Vec<&String> = nodes.iter().chain(servers).chain(schedulers.first()).collect();
    rng.shuffle(&mut daemons);

    // Each daemon is disrupted at most once.
    let count = rng.usize(1..=3);
    let mut disruptions: Vec<Disruption> =
        daemons.iter().take(count).map(|&name| random_disruption(rng, name)).collect();
    if rng.u32(0..15) == 0 {
        disruptions = daemons.into_iter().map(|name| Disruption::Kill(name.clone())).collect();
    }

    let last = disruptions.len() - 1;
    let mut pause_ms = |index| match (index == last, rng.u32(0..4)) {
        (false, _) => rng.u64(0..1_000),
        (true, 0) => rng.u64(LONG_MS / 2..LONG_MS + 5_000),
        (true, _) => rng.u64(0..6_000),
    };
    disruptions
        .into_iter()
        .enumerate()
        .map(|(index, disruption)| (disruption, Duration::from_millis(pause_ms(index))))
        .collect()
}

fn random_disruption(rng: &mut Rng, daemon: &str) -> Disruption {
    let name = || daemon.to_owned();
    let direction = if rng.bool() { Direction::Sent } else { Direction::Received };
    let mut choices = vec![Disruption::Kill(name()), Disruption::Stop(name())];
    if !daemon.starts_with("scheduler") {
        choices.extend([Disruption::Kill(name()), Disruption::Cut(name()), Disruption::CutOneWay(name(), direction)]);
        choices.extend([Disruption::Lose(name(), direction), Disruption::Delay(name()), Disruption::HalfOpen(name())]);
    }

    if daemon.starts_with("apiserver") {
        choices.extend([
            Disruption::CutFromStore(name()),
            Disruption::SlowSyncs(name()),
            Disruption::FailSyncs(name()),
        ]);
    } else if daemon.starts_with("node") {
        choices.extend([Disruption::PowerOff(name()), Disruption::BootAlone(name())]);
        choices.extend(
            [PodProcess::Supervisor, PodProcess::Pause, PodProcess::Sidecar]
                .map(|part| Disruption::KillInKeeper(name(), part)),
        );
    }

    rng.choice(choices).expect("a strike")
}

/// The rounds of a test. They continue for `MINIPOD_CHAOS_MINUTES`.
pub struct Rounds {
    rng: Rng,
    end: Instant,
    number: u32,
}

impl Rounds {
    pub fn of(run: &mut Run) -> Rounds {
        let length = Duration::from_secs(60 * number_in("MINIPOD_CHAOS_MINUTES", 1));
        Rounds { rng: run.rng.fork(), end: Instant::now() + length, number: 0 }
    }

    /// Begins a round and returns its number; `None` when the time is up.
    pub fn next(&mut self, run: &Run) -> Option<u32> {
        self.number += 1;
        let round = (Instant::now() < self.end).then_some(self.number);
        round.inspect(|round| run.journal.note(format_args!("round {round}")))
    }

    /// Injects a round's disruptions.
    pub async fn inject(&mut self, run: &mut Run) {
        let struck = Instant::now();
        for (disruption, pause) in plan(&mut self.rng, &run.nodes, &run.servers, &run.schedulers) {
            run.inject(&disruption);
            tokio::time::sleep(pause).await;
        }
        if struck.elapsed() > SHORT {
            run.allow_lost_leases();
        }
    }
}

#[test]
fn mix() {
    case::passes("mix", &Setup::USUAL, async |run: &mut Run| {
        let mut rounds = Rounds::of(run);
        while rounds.next(run).is_some() {
            rounds.inject(run).await;
            run.settle().await;
        }
    });
}

#[test]
fn a_seed_decides_the_rounds_of_the_mix() {
    let names = |prefix: &str| (0..3).map(|index| format!("{prefix}-{index}")).collect::<Vec<_>>();
    let rounds = |seed| {
        let mut rng = Rng::with_seed(seed);
        (0..300)
            .flat_map(|_| plan(&mut rng, &names("node"), &names("apiserver"), &names("scheduler")))
            .collect::<Vec<_>>()
    };
    assert_eq!(rounds(1), rounds(1));
    assert_ne!(rounds(1), rounds(2));

    let kinds: std::collections::HashSet<_> =
        rounds(1).iter().map(|(disruption, _)| std::mem::discriminant(disruption)).collect();
    assert_eq!(kinds.len(), 13, "every kind of strike comes");
}
