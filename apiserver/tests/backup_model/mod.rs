//! Simulates months of backups in virtual time, with the API server's real backup code and in-memory restic
//! repositories. `MINIPOD_BACKUP_SEEDS=100` runs more histories. A seed determines the events, but not the names of
//! pack files, which depend on random keys. So the day on which backup verification reads a corrupt pack can vary.

mod checker;
mod disk;
mod images;
mod nodes;
mod scenarios;
mod world;

use std::sync::Arc;

use fastrand::Rng;
use futures_util::{StreamExt, stream};
use minipod_apiserver_volumes::backup::logic::{self, Destination, JobError};
use minipod_proto::{Kind, error_reason::ErrorReason};

use self::{
    checker::InvariantChecker,
    nodes::dir_of,
    world::{CLAIMS, DAY, HOUR, InjectedBug, NAMESPACES, World},
};

const DAYS: i64 = 90;
/// Retention keeps at most 5 backups per backup plan, for its objects and for each of two PVCs.
const MAX_BACKUPS: usize = 2 * 5 * 3;

struct History {
    world: Arc<World>,
    checker: InvariantChecker,
    rng: Rng,
    /// The events so far.
    events: Vec<String>,
}

impl History {
    async fn play(seed: u64, injected_bug: Option<InjectedBug>) -> Result<(), String> {
        let world = World::new();
        world.state().injected_bug = injected_bug;
        world.add_plan("", "'0 3 * * *', keep: 1, keepWeekly: 2").await;
        world.add_plan("shop", "'0 15 */3 * *', keep: 1").await;
        let mut history =
            History { world, checker: InvariantChecker::default(), rng: Rng::with_seed(seed), events: Vec::new() };
        history.steps().await.map_err(|fault| format!("{fault}\nseed {seed}:\n{}", history.events.join("\n")))
    }

    async fn steps(&mut self) -> Result<(), String> {
        let world = Arc::clone(&self.world);
        self.checker.check(&world).await?;
        while world.state().seconds < DAYS * DAY {
            let event = self.event().await;
            self.events.push(format!("hour {}: {event}", world.state().seconds / HOUR));
            world.pass([2 * HOUR, DAY, DAY, DAY][self.rng.usize(..4)]).await;
            world.disk.state().changes_left = None;
            self.checker.check(&world).await?;
            assert!(world.backups("shop").await.unwrap().len() <= MAX_BACKUPS);
        }

        self.heal();
        world.advance_days(3).await;
        self.checker.check(&world).await?;
        let last = world.listed("").await.pop().unwrap_or_default();
        let is_healed = last.missing.is_empty() && last.total_claims == CLAIMS.len() as u64;
        if is_healed { Ok(()) } else { Err(format!("backups do not heal: {last:?}")) }
    }

    fn heal(&self) {
        self.world.disk.state().capacity_bytes = None;
        for key in CLAIMS {
            self.world.revive(key);
        }
    }

    async fn event(&mut self) -> String {
        let world = Arc::clone(&self.world);
        let claim = CLAIMS[self.rng.usize(..CLAIMS.len())];
        let namespace = ["", NAMESPACES[0], NAMESPACES[1]][self.rng.usize(..3)];
        let number = self.rng.usize(..1_000);
        let events = [
            "kill", "remove", "too slow", "give up", "revive", "revive", "heal", "heal", "heal", "fill", "crash",
            "crash", "clock", "delete", "rot", "verify", "verify", "prune", "restore", "nothing", "nothing",
        ];
        let event = events[self.rng.usize(..events.len())];

        match event {
            "kill" => world.kill_node_of(claim),
            "remove" => world.remove_node_of(claim),
            "too slow" => drop(
                world
                    .state()
                    .failures
                    .insert(claim.into(), JobError::fail("too slow".into()).with_reason(ErrorReason::PauseExceeded)),
            ),
            "give up" => world.remove(Kind::PersistentVolumeClaim, claim),
            "revive" => world.revive(claim),
            "heal" => self.heal(),
            "fill" => {
                let disk = &mut *world.disk.state();
                disk.capacity_bytes = Some(disk.used_bytes() + 8 * number);
            }
            "crash" => world.disk.state().changes_left = Some(1 + number as u32 % 50),
            "clock" => world.state().clock_error_seconds = [0, 0, 3 * DAY, 400 * DAY, -30 * DAY][number % 5],
            "delete" => self.delete(namespace, number).await,
            "rot" => self.corrupt_pack(namespace, number),
            "verify" => {
                for (namespace, until) in &mut self.checker.corrupt_until {
                    logic::verify(&*world, namespace, 100).await.unwrap();
                    *until = 0;
                }
            }
            "prune" => assert_eq!(logic::prune(&*world, namespace).await.err(), None),
            "restore" => {
                if let Some(backup) = world.listed("").await.iter().rfind(|backup| backup.damage.is_empty()) {
                    world.restore_store(&backup.name);
                }
            }
            _ => {}
        }

        format!("{event} ({claim}, {namespace:?}, {number})")
    }

    async fn delete(&mut self, namespace: &str, number: usize) {
        let all = self.world.backups(namespace).await.unwrap();
        if let Some(backup) = all.get(number % all.len().max(1)) {
            logic::delete(&*self.world, namespace, backup).await.unwrap();
            self.checker.exempt(namespace);
        }
    }

    /// Flips a bit in a pack file, or deletes the file.
    fn corrupt_pack(&mut self, namespace: &str, number: usize) {
        let now = self.world.state().seconds;
        let mut disk = self.world.disk.state();
        let packs = disk.packs(&dir_of(namespace));
        let Some(name) = packs.get(number / 2 % packs.len().max(1)) else { return };
        if number.is_multiple_of(2) {
            disk.flip_first_bit(name);
        } else {
            disk.files.remove(name);
        }

        self.checker.corrupt_until.insert(namespace.to_owned(), now + 31 * DAY);
    }
}

#[tokio::test]
async fn backup_invariants_hold_through_months_of_failures() {
    let seeds = std::env::var("MINIPOD_BACKUP_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number of seeds"));
    for seed in 0..seeds {
        History::play(seed, None).await.unwrap_or_else(|fault| panic!("{fault}"));
    }
}

#[tokio::test]
async fn the_model_detects_an_injected_bug_for_each_invariant() {
    for (injected_bug, promise) in [
        (InjectedBug::WrongUpload, checker::RESTORES),
        (InjectedBug::BlindRetention, checker::LAST_STAYS),
        (InjectedBug::TrustedTime, checker::GAP_IS_REPORTED),
    ] {
        let histories = stream::iter(0..5).filter_map(async |seed| History::play(seed, Some(injected_bug)).await.err());
        let fault = std::pin::pin!(histories).next().await.expect(promise);
        assert!(fault.starts_with(promise), "{fault}");
    }
}
