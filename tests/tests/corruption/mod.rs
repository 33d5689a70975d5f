//! The corruption sweep. It walks the directories of a used cluster, and damages each kind of file in each way, both
//! while the daemons run and while the machines are off. The outcome must be a repair, no effect, or an error that
//! names the file and a command that works. Afterwards, all data must be as it was.
//!
//! A *round* damages one file in each independent part of the directories, and reboots the machines.
//! `MINIPOD_SWEEP_SEED` changes the choices, and `MINIPOD_SWEEP_KINDS` limits the sweep to kinds that contain a text.

mod damage;
mod kinds;
mod remedy;
mod round;
mod used_cluster;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

use self::damage::Damage;
use self::kinds::FileKind;
use self::round::{Case, Moment, Round};
use self::used_cluster::UsedCluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_of_damaged_files_loses_nothing() {
    let mut random = fastrand::Rng::with_seed(seed());
    let mut cluster = UsedCluster::start().await;

    let kinds = selected_kinds(&cluster).await;
    for moment in Moment::ALL {
        let round = plan(&kinds, moment, &mut random).swap_remove(0);
        round.run(&mut cluster, &mut random).await;
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_damage_while_running_loses_anything() {
        sweep(Moment::Running).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_damage_while_stopped_loses_anything() {
        sweep(Moment::Stopped).await;
    }
}

/// Runs all rounds. After a failed one, it continues on a new cluster.
async fn sweep(moment: Moment) {
    let mut random = fastrand::Rng::with_seed(seed());
    let mut cluster = UsedCluster::start().await;

    let mut failed = Vec::new();
    for round in plan(&selected_kinds(&cluster).await, moment, &mut random) {
        if AssertUnwindSafe(round.run(&mut cluster, &mut random)).catch_unwind().await.is_err() {
            failed.push(round);
            drop(cluster);
            cluster = UsedCluster::start().await;
        }
    }

    assert!(failed.is_empty(), "seed {}: these rounds have failed: {failed:#?}", seed());
}

fn seed() -> u64 {
    std::env::var("MINIPOD_SWEEP_SEED").map_or(1, |seed| seed.parse().expect("MINIPOD_SWEEP_SEED is a number"))
}

async fn selected_kinds(cluster: &UsedCluster) -> Vec<FileKind> {
    let mut kinds: Vec<FileKind> = cluster.files().await.into_keys().collect();
    for expected in ["wal", "secrets.key", "node.conf", "layers", "blobs", "snapshots", "standby copy", "backups"] {
        assert!(kinds.iter().any(|kind| kind.name.contains(expected)), "the walk has missed {expected}: {kinds:#?}");
    }

    let wanted = std::env::var("MINIPOD_SWEEP_KINDS").unwrap_or_default();
    kinds.retain(|kind| wanted.split(',').any(|part| kind.name.contains(part)));
    assert!(!kinds.is_empty(), "no kind contains {wanted:?}");
    kinds
}

/// Spreads every damage of every kind over rounds, in random order.
fn plan(kinds: &[FileKind], moment: Moment, random: &mut fastrand::Rng) -> Vec<Round> {
    let mut by_part: BTreeMap<&str, Vec<Case>> = BTreeMap::new();
    for kind in kinds {
        by_part.entry(&kind.part).or_default().extend(Damage::ALL.map(|damage| Case { kind: kind.clone(), damage }));
    }
    for cases in by_part.values_mut() {
        random.shuffle(cases);
    }

    let count = by_part.values().map(Vec::len).max().unwrap_or(0);
    let rounds = (0..count).map(|_| Round { moment, cases: by_part.values_mut().filter_map(Vec::pop).collect() });
    rounds.collect()
}
