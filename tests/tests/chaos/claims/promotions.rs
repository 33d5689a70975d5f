//! Injects faults at each step of a promotion, which makes a volume's standby copy (its replica) the primary. The
//! *sender* is the lost node that had the primary.

use minipod_client::Query;
use minipod_proto::data_kinds::{MoveSpec, Phase};
use minipod_proto::v1::{Event, Time};
use minipod_tests::wait;

use super::moves;
use super::operations::{begin_move, wait_for_move};
use super::steps::{self, Breakpoints};
use super::victims::{self, Route, Victim, until_node_unreachable};
use super::write_history::Loss;
use super::writers::{Claim, Class, Writers, now_ms};
use crate::run::Run;

/// In the round without an additional disruption, the lost node returns while the promotions are paused.
pub async fn disrupt_each_step(run: &mut Run) {
    let victims = victims::choose(run, [&Victim::OTHERS[..], &[Victim::Nobody]].concat(), 1);
    rounds(run, &victims).await;
}

/// Runs only the case in which a user requests a promotion before the old pod is known to have stopped.
pub async fn promote_without_fencing(run: &mut Run) {
    let route = Route::from_node(run, 0);
    let writers = Writers::start(run, Claim::for_each(&["refused"], &[Class::Standby]), &route.sender).await;
    lose_sender(run, &writers, &route).await;
    refuse(run, &writers, &writers.claims[0], &route).await;
    run.cluster.cut_link(&route.sender, false);
    writers.remove(run).await;
}

/// Each round cuts off the node that holds the volumes. One PVC has no automatic failover, and must stay there.
pub(super) async fn rounds(run: &mut Run, victims: &[Victim]) {
    let automatic = Claim::for_each(&steps::OF_MOVE[1..], &[Class::Automatic]);
    let manual = Claim::for_each(&["refused"], &[Class::Standby]);
    let first_node = run.nodes[0].clone();
    let writers = Writers::start(run, [&automatic[..], &manual].concat(), &first_node).await;
    for (round, &victim) in victims.iter().enumerate() {
        let route = Route::from_node(run, round);
        let mut stops = Breakpoints::default();
        automatic.iter().for_each(|claim| stops.add(run, claim.step, &claim.name));
        lose_sender(run, &writers, &route).await;
        refuse(run, &writers, &manual[0], &route).await;
        stops.until_reached(run).await;
        if victim == Victim::Nobody {
            let_return(run, &route.sender).await;
        }

        // A promotion need not fail on a full disk, because the standby copy's space is already allocated.
        route.inject(run, victim, stops, async |_| ()).await;
        if victim != Victim::Nobody {
            let since_ms = now_ms();
            for claim in &automatic {
                writers.until_writes(run, claim, &route.receiver, since_ms).await;
            }
            let_return(run, &route.sender).await;
        }

        // The API server retries a failed failover, so the writes alone would hide a minute of downtime.
        for claim in &automatic {
            let failures = wait::until("the events", || messages_of(run, claim, "MoveFailed")).await;
            assert!(failures.is_empty(), "C: the failover of {} has failed: {failures:?}", claim.name);
        }

        moves::move_volumes_to(run, &writers.claims, &route.receiver).await;
        writers.until_all_write(run, &route.receiver).await;
        until_losses_reported(run, &writers).await;
    }

    writers.remove(run).await;
}

/// Cuts off the sender once all PVCs have a standby copy. Its pods keep writing. The copy's timestamp, recorded in each
/// PVC, determines which writes a promotion may lose.
async fn lose_sender(run: &Run, writers: &Writers, route: &Route) {
    until_new_copies(run, &writers.claims, &route.receiver).await;

    run.journal.note(format_args!("STRIKE {} is cut off", route.sender));
    run.cluster.cut_link(&route.sender, true);
    until_node_unreachable(run, &route.sender).await;
    announce_standby_times(run, writers, &writers.claims).await;
}

/// Waits until `node` has a standby copy of each PVC with all writes so far.
pub(super) async fn until_new_copies(run: &Run, claims: &[Claim], node: &str) {
    let began_ms = now_ms();
    for claim in claims {
        wait::until(&format!("a new standby copy of {}", claim.name), || async {
            let data = claim.read(run).await.data().expect("a readable record");
            let is_new = data.standby.as_ref().is_some_and(|copy| copy.node == node && copy.time_ms() > began_ms);
            if is_new { Ok(()) } else { Err(format!("{data:?}")) }
        })
        .await;
    }
}

/// Allows each PVC to lose the writes after the recorded time of its standby copy, once.
pub(super) async fn announce_standby_times(run: &Run, writers: &Writers, claims: &[Claim]) {
    for claim in claims {
        let time_ms =
            claim.read(run).await.data().expect("a readable record").standby.expect("a standby copy").time_ms();
        writers.history(claim, |history| history.announced_ms = Some(time_ms));
    }
}

/// Waits for an event about each announced loss that has happened, and allows no further one.
pub(super) async fn until_losses_reported(run: &Run, writers: &Writers) {
    for claim in &writers.claims {
        let has_lost = writers.history(claim, |history| history.announced_ms.take().is_none());
        if has_lost && let Some(loss) = writers.history(claim, |history| history.losses.last().cloned()) {
            until_reported(run, claim, &loss).await;
        }
    }
}

async fn let_return(run: &Run, node: &str) {
    run.journal.note(format_args!("{node} returns"));
    run.cluster.cut_link(node, false);
    run.cluster.until_reachable(node).await;
}

/// The PVC's pod has no lease that would stop it when its node is cut off. It is still running, so the API server must
/// refuse the promotion.
async fn refuse(run: &mut Run, writers: &Writers, claim: &Claim, route: &Route) {
    let name = begin_move(run, &MoveSpec { claim: claim.name.clone(), promote: true, ..MoveSpec::default() }).await;
    let end = wait_for_move(run, &name).await;
    // If the promotion went ahead, the pods' write log shows the damage, which is more informative than the phase.
    for _ in 0..3 {
        writers.until_writes(run, claim, &route.sender, now_ms()).await;
    }
    assert!(end.phase == Phase::Failed && end.message.contains("delete the node"), "{end:?}");
}

/// Invariant F (no unreported data loss): an event reports the time from which writes were lost, and that time is no
/// later than the first lost write.
async fn until_reported(run: &Run, claim: &Claim, loss: &Loss) {
    let is_right = |time: Time| (0..=60_000).contains(&(loss.first.time_ms - time.unix_ms()));
    let has_time = |message: &String| {
        let words = message.split(' ').map(|word| word.trim_matches(|letter: char| !letter.is_alphanumeric()));
        words.filter_map(|word| word.parse().ok()).any(is_right)
    };

    let first = Time::from_unix_ms(loss.first.time_ms);
    wait::until(&format!("F: an event about the writes that {} lacks since {first}", claim.name), || async {
        let messages = messages_of(run, claim, "Promoted").await?;
        if messages.iter().any(has_time) { Ok(()) } else { Err(format!("{messages:?}")) }
    })
    .await;
}

/// The messages of a PVC's events with this reason.
async fn messages_of(run: &Run, claim: &Claim, reason: &str) -> Result<Vec<String>, String> {
    let mut events = run.client().list::<Event>(&Query::all()).await.map_err(|error| error.to_string())?.items;
    events.retain(|event| event.involved_object.as_ref().is_some_and(|object| object.name == claim.name));
    Ok(events.into_iter().filter(|event| event.reason == reason).map(|event| event.message).collect())
}
