//! Renews the standby copies of the claims of a pod. A *round* makes snapshots of all of them as of one instant, sends
//! each to the second node, and records them in one transaction.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use minipod_proto::{
    Kind, Resource,
    claim_data::{DataRecord, Role, Standby},
    claim_work::{CopyName, Order, Report, Work},
    v1::PersistentVolumeClaim as Claim,
};

use crate::{
    Cluster,
    agent::{Agent, wrong_answer},
    cluster::{POLL, uids},
    decide::{
        agenda::Action,
        disk::is_standby_old,
        group::{Group, has_standby},
        proof::why_no_failover,
        record,
        target::{Ranking, Search, check_disk},
    },
    setback::{Attempt, Setback},
    size,
};

/// A standby copy stays on a silent node for this long. A reboot should not cost a copy of all data.
const PATIENCE_MS: i64 = 300_000;
/// Pause while another job has the claims.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// The problem of a copy that is old although no round has failed.
const SLOW: &str = "its renewal is slow, or waits for other copies";
/// A failed round is repeated within this time.
const RETRIED_WITHIN_MS: i64 = 5_000;

/// Makes one round for a claim and the other claims of its pods. Returns the pause until the next try.
pub async fn renew(cluster: &Cluster, claim: &Claim) -> Attempt<Duration> {
    let begun = Instant::now();
    tell_if_old(cluster, claim, begun).await;
    let mut renewal = Box::pin(renew_in_turn(cluster, claim));
    loop {
        match tokio::time::timeout(BUSY_PAUSE, &mut renewal).await {
            Ok(outcome) => return outcome,
            Err(_) => tell_if_old(cluster, claim, begun).await,
        }
    }
}

/// Records an event and a problem, once, if the copy that `seen` names is still the claim's and has become old.
async fn tell_if_old(cluster: &Cluster, seen: &Claim, begun: Instant) {
    let before = seen.data();
    if !is_standby_old(&before, cluster.now_ms(), i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX)) {
        return;
    }
    let note = |_, claim: &mut Claim| {
        let data = claim.data();
        if data.standby != before.standby || !data.standby_problem.is_empty() {
            return Err(Setback::Wait("the copy is renewed, or has its event".to_owned()));
        }
        claim.change_data(|data| SLOW.clone_into(&mut data.standby_problem));
        Ok(())
    };
    if cluster.change_claims(std::slice::from_ref(seen), &[], note).await.is_ok() {
        let state = if before.standby.is_some() { "much older than maxAgeSeconds" } else { "still missing" };
        let message = format!("the standby copy is {state}: {SLOW}");
        cluster.warn(Kind::PersistentVolumeClaim, seen.meta(), "StandbyOld", message);
    }
}

/// The present state of the claims whose copies are renewed together.
fn group_of(cluster: &Cluster, seen: &Claim) -> Attempt<Group> {
    let claim = cluster.claim(seen.namespace(), seen.name())?;
    Ok(Group::around(cluster.cache(), &claim, |other| has_standby(other) && !other.is_lost()))
}

async fn renew_in_turn(cluster: &Cluster, claim: &Claim) -> Attempt<Duration> {
    let group = group_of(cluster, claim)?;
    let Some(turn) = cluster.turns.try_take(uids(&group.claims)) else { return Ok(BUSY_PAUSE) };
    let mut pause = Duration::ZERO;
    for claim in &group.claims {
        if size::settle(cluster, claim).await.is_err() {
            pause = BUSY_PAUSE;
        }
    }
    // A promotion needs the turn, and must not wait for a place.
    drop(turn);
    let place = cluster.places.take(Action::RenewStandby, claim.namespace()).await;
    let present = cluster.claim(claim.namespace(), claim.name())?;
    let data = present.data();
    if present.copy_id() != claim.copy_id() || data.standby != claim.data().standby || data.hold.is_some() {
        return Ok(pause);
    }
    let group = group_of(cluster, claim)?;
    let Some(turn) = cluster.turns.try_take(uids(&group.claims)) else { return Ok(BUSY_PAUSE) };
    let begun_ms = cluster.now_ms();
    let sent_bytes = AtomicU64::default();
    let renewed = match choose_node(cluster, &group).await {
        Ok(target) => round(cluster, &group, &target, &sent_bytes).await,
        Err(setback) => Err(setback),
    };
    drop((turn, place));
    let previous_ms = match &renewed {
        Ok(_) => data.standby.map_or(0, |copy| copy.time_ms()),
        Err(setback) => {
            tell_failure(cluster, &present, &group, setback).await?;
            begun_ms - RETRIED_WITHIN_MS
        }
    };
    for claim in &group.claims {
        size::warn_if_full(cluster, claim, previous_ms, sent_bytes.load(Ordering::Relaxed)).await;
    }
    renewed.map(|_| pause)
}

async fn tell_failure(cluster: &Cluster, claim: &Claim, group: &Group, setback: &Setback) -> Attempt<()> {
    if matches!(claim.data().standby_problem.as_str(), "" | SLOW) {
        let message = format!("the standby copy is not renewed: {}", setback.message());
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "StandbyFailed", message);
    }
    cluster.change_records(&group.claims, |data| setback.message().clone_into(&mut data.standby_problem)).await
}

async fn choose_node(cluster: &Cluster, group: &Group) -> Attempt<String> {
    let records: Vec<_> = group.claims.iter().map(Claim::data).collect();
    if let Some(copy) = records.iter().find_map(|data| data.standby.as_ref()) {
        let exists = cluster.cache().has(Kind::Node, &copy.node);
        match cluster.check_node(&copy.node) {
            Ok(()) => return Ok(copy.node.clone()),
            Err(silent) if exists && (cluster.now_ms() - copy.time_ms()).abs() < PATIENCE_MS => return Err(silent),
            Err(_) => {}
        }
    }
    let spares = records.iter().flat_map(|data| &data.spares);
    let begun: Vec<&str> = spares.filter(|it| it.role == Role::Standby).map(|it| it.node.as_str()).collect();
    let except = group.claims.first().and_then(Claim::node).unwrap_or_default();
    let group = &crate::future_pods::add_to(cluster, group).await;
    let ranking =
        Search { view: cluster.cache(), group, ledger_of: &|_| None, wanted: "", except, preferred: &begun }.rank();
    first_with_room(cluster, ranking, group, &vec![0; group.claims.len()]).await
}

/// The first node of a ranking whose disk has room for the group. `data_bytes` has the amount of each claim.
pub async fn first_with_room(
    cluster: &Cluster,
    mut ranking: Ranking,
    group: &Group,
    data_bytes: &[u64],
) -> Attempt<String> {
    /// Time limit for measuring the partial copy of an earlier try.
    const MEASURE_MS: u64 = 5_000;
    let copies: Vec<CopyName> = group.claims.iter().map(CopyName::of).collect();
    let mut unreachable = None;
    for node in std::mem::take(&mut ranking.nodes) {
        match Agent::inspect(&cluster.tunnels, &node, &copies, MEASURE_MS).await {
            Ok(found) => match check_disk(&copies, data_bytes, &found) {
                Ok(()) => return Ok(node),
                Err(why) => ranking.refusals.insert(0, format!("node {node}: {why}")),
            },
            Err(setback) => unreachable = Some(setback),
        }
    }
    Err(unreachable.unwrap_or_else(|| Setback::Fail(ranking.why_none())))
}

/// Copies the group's claims to `target`, and records the copies. Adds the sent bytes to `progress`.
pub async fn round(cluster: &Cluster, group: &Group, target: &str, progress: &AtomicU64) -> Attempt<Standby> {
    let claims = group.claims.iter().map(|seen| cluster.claim(seen.namespace(), seen.name()));
    let records: Vec<_> = claims.map(|claim| Ok(claim?.data())).collect::<Attempt<_>>()?;
    let source = group.claims.first().and_then(Claim::node).unwrap_or_default();
    let now = cluster.registry().now();
    let is_announced = |data: &DataRecord| {
        data.standby.as_ref().is_some_and(|copy| copy.node == target)
            || data.spares.iter().any(|it| it.role == Role::Standby && it.node == target && it.epoch == data.epoch)
    };
    if !records.iter().all(is_announced) {
        cluster.change_records(&group.claims, |data| record::announce_copy(data, target, Role::Standby, now)).await?;
    }
    let recorded: Vec<u64> = records.iter().map(|data| data.standby.as_ref().map_or(0, |it| it.snapshot)).collect();
    let copies: Vec<CopyName> = group.claims.iter().map(CopyName::of).collect();
    let nodes = [source, target];
    let copy = cluster.while_heard(&nodes, async {
        let work = Work::Snapshot { claims: copies.clone(), recorded: recorded.iter().copied().max().unwrap_or(0) };
        let Some(Report::Snapshots(numbers)) = Agent::ask(&cluster.tunnels, source, &work).await? else {
            return Err(wrong_answer(source));
        };
        let snapshot = numbers.first().copied().ok_or_else(|| wrong_answer(source))?;
        for (claim, recorded) in copies.iter().zip(recorded.iter().copied()) {
            let work = Work::ReceiveSnapshot { claim: claim.clone(), snapshot, recorded };
            let receiver = Agent::start(&cluster.tunnels, target, &work).await?;
            Transfer { cluster, source, claim, snapshot, progress }.run(receiver).await?;
        }
        Ok(Standby { node: target.to_owned(), snapshot, time: now.into() })
    });
    let copy = copy.await?;
    let present = Group::of(cluster.cache(), group.claims.clone());
    let no_failover =
        cluster.node_state(source).node.and_then(|node| why_no_failover(cluster.cache(), &node, &present));
    let renew = |data: &mut DataRecord| {
        record::renew_standby(data, &copy, now);
        data.no_failover = no_failover.clone().filter(|_| data.fails_over()).unwrap_or_default();
    };
    cluster.change_records(&group.claims, renew).await?;
    Ok(copy)
}

/// The way of one snapshot.
struct Transfer<'a> {
    cluster: &'a Cluster,
    source: &'a str,
    claim: &'a CopyName,
    snapshot: u64,
    progress: &'a AtomicU64,
}

impl Transfer<'_> {
    async fn run(&self, mut receiver: Agent) -> Attempt<()> {
        let Some(Report::Snapshots(bases)) = receiver.next().await? else { return Err(receiver.failure().await) };
        let work = Work::SendSnapshot { claim: self.claim.clone(), snapshot: self.snapshot, bases };
        let mut sender = Agent::start(&self.cluster.tunnels, self.source, &work).await?;
        let before = self.progress.load(Ordering::Relaxed);
        let bytes = sender.bytes_to(&receiver);
        let count = async {
            loop {
                tokio::time::sleep(POLL).await;
                self.progress.store(before + sender.progress.load(Ordering::Relaxed), Ordering::Relaxed);
            }
        };
        // The arms that lose are not needed any more.
        tokio::select! {
            () = bytes => {}
            () = count => {}
            setback = receiver.failure() => return Err(setback),
        }
        // The receiver must not take a part of the stream for the whole.
        self.progress.store(before + sender.passed().await?, Ordering::Relaxed);
        receiver.order(Order::EndOfData).await;
        receiver.next().await.map(drop)
    }
}
