//! The all-features chaos test. The *shop* is a namespace whose apps freeze or scale to zero when idle. They have an
//! injected sidecar, volumes, a standby copy (volume replica), NetworkPolicies and routes. In each round, random
//! disruptions hit a rollout, a backup, and a drain or volume move.
//!
//! | file | what it does |
//! |---|---|
//! | `apps.rs` | the apps, with `app.yaml` and `shop.yaml` |
//! | `user.rs`, `visitors.rs` | run minictl, and call the apps |
//! | `shop.rs` | checks invariants G and T of `docs/development/chaos.md` |
//! | `rollouts.rs`, `backups.rs`, `admin_commands.rs` | start a round's operations, and check their outcome |

mod admin_commands;
mod apps;
mod backups;
mod rollouts;
mod shop;
mod user;
mod visitors;

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures_util::FutureExt as _;

use self::admin_commands::AdminCommand;
use self::apps::STANDBY_CLAIM;
use self::backups::Plan;
use self::rollouts::Rollout;
use self::shop::Shop;
use self::user::User;
use self::visitors::{AppResponse, now_ms};
use crate::case;
use crate::mix::Rounds;
use crate::run::{Run, Setup};

/// The disruptions begin at most this long after the round's operations.
const MAX_HEAD_START_MS: u64 = 5_000;

#[test]
fn mix_with_all_features() {
    let setup = Setup { schedulers: 1, slowness: 8, server_flags: &["--problem-haste=60"], ..Setup::USUAL };
    case::passes("mix_with_all_features", &setup, async |run: &mut Run| {
        if let Err(panic) = AssertUnwindSafe(Box::pin(all_rounds(run))).catch_unwind().await {
            eprintln!("{}", User::of(run).state().await);
            resume_unwind(panic);
        }
    });
}

async fn all_rounds(run: &mut Run) {
    let shop = Shop::open(run).await;
    backups::add_destination(run, &shop.user).await;
    let mut version = rollouts::FIRST_VERSION.to_owned();
    shop.until_served(run, &version).await;
    rollouts::end(run).await;
    shop::until_asleep(run).await;

    let mut rounds = Rounds::of(run);
    let mut seeds = run.rng.fork();
    while let Some(number) = rounds.next(run) {
        // How many random numbers a round draws depends on how it goes, which must not affect the next round.
        run.rng = seeds.fork();
        version = Box::pin(round(run, &shop, &mut rounds, number, version)).await;
        shop::until_asleep(run).await;
        run.settle().await;
    }

    shop.close(run).await;
}

/// Runs one round. Takes the proxy sidecar's version before the round, and returns the version after it.
async fn round(run: &mut Run, shop: &Shop, rounds: &mut Rounds, number: u32, stable: String) -> String {
    let user = &shop.user;
    let is_wiki_broken = run.rng.u32(0..5) == 0;
    if is_wiki_broken {
        shop.break_wiki(run).await;
    }
    let mut visitor_tasks = shop.visitors.visit_periodically(&mut run.rng);
    let release = Rollout::begin(run, user, number).await;
    // Backup hooks wake the apps, so the other operations encounter scaled-to-zero apps only in rounds without a
    // backup.
    let plan = if number % 2 == 1 { Some(Plan::begin(run, user, format!("round-{number}")).await) } else { None };
    let commands = [AdminCommand::begin_with_claims(run, user), AdminCommand::begin_with_app(run, user)];
    let (drains, commands): (Vec<_>, Vec<_>) = commands.into_iter().partition(AdminCommand::is_drain);
    tokio::time::sleep(Duration::from_millis(run.rng.u64(0..MAX_HEAD_START_MS))).await;
    rounds.inject(run).await;

    run.heal();
    until_agents_answer(run).await;
    if is_wiki_broken {
        shop.repair_wiki(run).await;
    }
    // After a failed drain, a pod may wait for the cordoned node, and its injected sidecar cannot become ready.
    for drain in drains {
        drain.finish(run, user).await;
    }
    let version = release.finish(run, user, stable).await;
    for admin_command in commands {
        admin_command.finish(run, user).await;
    }
    visitor_tasks.shutdown().await;
    let backups = if let Some(plan) = plan { plan.finish(run, user).await } else { Vec::new() };
    let complete_ms = now_ms();

    let has_failed_over = admin_commands::has_failed_over(run, user).await;
    assert_notes_kept(shop, &shop.until_served(run, &version).await, has_failed_over);
    shop.assert_shown_asleep(run).await;
    for backup in &backups {
        backups::restore(run, shop, backup, complete_ms, has_failed_over).await;
    }
    assert_notes_kept(shop, &shop.visit_once(run).await, false);
    version
}

/// After a fault a node may still be stored as ready, so only a response shows that its agent is back.
async fn until_agents_answer(run: &Run) {
    minipod_tests::wait::until("C: an answer of each agent at each API server", || async {
        for server in &run.load.servers {
            let nodes = server.list_images(Vec::new()).await.map_err(|error| error.to_string())?.nodes;
            if let Some(silent) = nodes.iter().find(|node| !node.error.is_empty()) {
                return Err(format!("{}: {}", silent.node, silent.error));
            }
        }
        Ok(())
    })
    .await;
    for node in &run.nodes {
        run.cluster.until_reachable(node).await;
    }
}

/// Invariant D: only a failover may lose acknowledged notes, the records that requests write to the apps' volumes.
fn assert_notes_kept(shop: &Shop, answers: &[AppResponse], has_failed_over: bool) {
    for answer in answers {
        let mut lost = shop.visitors.take_lost(answer);
        lost.retain(|note| !(has_failed_over && note.claim == STANDBY_CLAIM));
        assert!(lost.is_empty(), "D: {answer:?} lacks {lost:?}");
    }
}
