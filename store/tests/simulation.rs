//! Runs simulated datastore clusters through random faults. A seed reproduces them exactly. `MINIPOD_SIM_SEEDS=n` runs
//! more seeds, and `MINIPOD_SIM_SEED=s` runs only this one.

use crate::sim::world::{SimStats, run};
use minipod_store::replica::InjectedBug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name}: {value:?} is no number")))
}

/// Runs one seed. A failed assertion in Raft counts as a violation too.
fn run_seed(seed: u64, injected_bug: Option<InjectedBug>, lying_disks: bool) -> Result<SimStats, String> {
    catch_unwind(AssertUnwindSafe(|| run(seed, injected_bug, lying_disks))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(format!(
            "panic: {}",
            text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
        ))
    })
}

#[test]
fn invariants_hold_under_random_faults() {
    if let Some(seed) = env_number("MINIPOD_SIM_SEED") {
        println!("{:?}", run_seed(seed, None, false).unwrap_or_else(|violated| panic!("seed {seed}: {violated}")));
        return;
    }

    let first = env_number("MINIPOD_SIM_FIRST").unwrap_or(0);
    let seeds = env_number("MINIPOD_SIM_SEEDS").unwrap_or(300);
    let next = AtomicU64::new(first);
    let sum = std::thread::scope(|scope| {
        let worker = || {
            let mut sum = SimStats::default();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= first + seeds {
                    return sum;
                }

                let stats = run_seed(seed, None, false)
                    .unwrap_or_else(|violated| panic!("{violated}; again with MINIPOD_SIM_SEED={seed}"));
                sum.acknowledged += stats.acknowledged;
                sum.reads += stats.reads;
                sum.crashes += stats.crashes;
                sum.snapshots_installed += stats.snapshots_installed;
                sum.changes += stats.changes;
                sum.disks_lost += stats.disks_lost;
                sum.replaced += stats.replaced;
            }
        };
        let workers = [(); 2].map(|()| scope.spawn(worker));
        workers.into_iter().fold(SimStats::default(), |mut sum, worker| {
            let stats = worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            sum.acknowledged += stats.acknowledged;
            sum.reads += stats.reads;
            sum.crashes += stats.crashes;
            sum.snapshots_installed += stats.snapshots_installed;
            sum.changes += stats.changes;
            sum.disks_lost += stats.disks_lost;
            sum.replaced += stats.replaced;
            sum
        })
    });
    println!("{seeds} seeds: {sum:?}");

    // A simulation in which nothing happens proves nothing.
    assert!(sum.acknowledged > 20 * seeds && sum.reads > 10 * seeds && sum.crashes > seeds, "{sum:?}");
    assert!(sum.snapshots_installed > seeds / 4 && sum.changes > seeds / 4, "{sum:?}");
    assert!(sum.disks_lost > seeds / 4 && sum.replaced > seeds / 8, "{sum:?}");
}

/// The first of `seeds` seeds that finds the bug.
fn first_failing_seed(injected_bug: Option<InjectedBug>, lying_disks: bool, seeds: u64) -> Option<(u64, String)> {
    // Panics in Raft are expected here.
    (0..seeds).find_map(|seed| run_seed(seed, injected_bug, lying_disks).err().map(|violated| (seed, violated)))
}

#[test]
fn injected_bugs_are_found() {
    let table = [
        ("a restart that forgets what was applied", Some(InjectedBug::DoubleApply), false),
        ("snapshots without the configuration", Some(InjectedBug::NoConfState), false),
        ("acknowledged before it is durable", Some(InjectedBug::AckBeforeSync), false),
        ("reads that ask nobody", Some(InjectedBug::StaleRead), false),
        ("a member that votes again after it has lost its disk", Some(InjectedBug::VoteWithoutData), false),
        ("disks that lose what they said is durable", None, true),
    ];
    for (what, injected_bug, lying_disks) in table {
        let (seed, violated) =
            first_failing_seed(injected_bug, lying_disks, 400).unwrap_or_else(|| panic!("not found: {what}"));
        println!("{what}: found with seed {seed}: {violated}");
    }
}
