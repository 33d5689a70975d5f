//! Injects faults at each step of moving a volume to another node.

use minipod_proto::data_kinds::{MoveSpec, Phase};

use super::operations::{self, begin_move, wait_for_move};
use super::steps::{self, Breakpoints};
use super::victims::{self, Route, Victim};
use super::writers::{Claim, Class, Writers, now_ms};
use crate::run::Run;

pub async fn disrupt_each_step(run: &mut Run) {
    let victims = victims::choose(run, [&Victim::OF_SENDER[..], &Victim::OTHERS].concat(), 2);
    rounds(run, &victims).await;
}

/// One short round without a disruption.
pub async fn without_disruption(run: &mut Run) {
    let claims = Claim::for_each(&["committed"], &[Class::Plain, Class::Standby]);
    rounds_with(run, claims, &[Victim::Nobody]).await;
}

pub(super) async fn rounds(run: &mut Run, victims: &[Victim]) {
    rounds_with(run, Claim::for_each(&steps::OF_MOVE, &[Class::Plain, Class::Standby]), victims).await;
}

/// Each round moves all volumes to the next node. Later rounds encounter the copies that earlier ones left behind.
pub(super) async fn rounds_with(run: &mut Run, claims: Vec<Claim>, victims: &[Victim]) {
    let first_node = run.nodes[0].clone();
    let writers = Writers::start(run, claims, &first_node).await;
    for (round, &victim) in victims.iter().enumerate() {
        let route = Route::from_node(run, round);
        let mut stops = Breakpoints::default();
        let mut moves = Vec::new();
        for claim in &writers.claims {
            stops.add(run, claim.step, &claim.name);
            moves.push(begin_move(run, &move_to(claim, &route.receiver)).await);
        }
        stops.until_reached(run).await;
        let first_fails = async |run: &Run| assert_eq!(wait_for_move(run, &moves[0]).await.phase, Phase::Failed);
        route.inject(run, victim, stops, first_fails).await;

        let mut failed = Vec::new();
        for (claim, name) in writers.claims.iter().zip(moves) {
            let end = wait_for_move(run, &name).await;
            if end.phase == Phase::Failed {
                assert!(victim.is_disk(), "C: the move {name} has failed: {}", end.message);
                run.journal.note(format_args!("the move {name} has failed: {}", end.message));
                // The pod must run again without the move being retried.
                writers.until_writes(run, claim, &route.sender, now_ms()).await;
                failed.push(claim.clone());
            }
        }
        move_volumes_to(run, &failed, &route.receiver).await;
        writers.until_all_write(run, &route.receiver).await;
    }

    writers.remove(run).await;
}

/// Moves volumes to a node. Each move must succeed.
pub(super) async fn move_volumes_to(run: &mut Run, claims: &[Claim], node: &str) {
    let mut moves = Vec::new();
    for claim in claims {
        moves.push(begin_move(run, &move_to(claim, node)).await);
    }
    for name in moves {
        let end = wait_for_move(run, &name).await;
        assert_eq!(end.phase, Phase::Succeeded, "C: the move {name}: {}\n{}", end.message, operations::state(run));
    }
}

fn move_to(claim: &Claim, node: &str) -> MoveSpec {
    MoveSpec { claim: claim.name.clone(), node: node.to_owned(), ..MoveSpec::default() }
}
