//! Checks the standby copies of volumes that do not change.
//!
//! A round that finds a volume unchanged marks its record as idle. From then on, checks replace the rounds. They write
//! nothing, not even to the datastore: the time of the last one stays in the memory of this server and of the standby's
//! agent. The first check that fails stores that time and removes the mark, and the rounds resume.

use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use minipod_apiserver_tunnels::servers::others_running;
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    claim_data::{DataRecord, Standby},
    claim_work::{CopyName, Report, StandbyState, Work},
    v1::PersistentVolumeClaim as Claim,
};

use crate::{
    Cluster,
    agent::{Agent, wrong_answer},
    decide::idle::{may_be_idle, snapshots_of_one_instant, supports_checks, with_latest_time},
    setback::{Attempt, Setback},
    size, standby,
};

/// How often to repeat a check while the agents connect to a server that has just started.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for asking an agent about the last check. It answers from memory.
const RECALL_TIMEOUT: Duration = Duration::from_secs(2);

/// When this server last found each volume equal to its recorded snapshot, by the key of the claim.
#[derive(Default)]
pub struct Confirmations(Mutex<HashMap<String, Confirmation>>);

struct Confirmation {
    copy_id: String,
    snapshot: u64,
    time_ms: i64,
}

fn remember(cluster: &Cluster, claim: &Claim, snapshot: u64, time_ms: i64) {
    let mut all = lock(&cluster.confirmations.0);
    if all.insert(claim.key(), Confirmation { copy_id: claim.copy_id(), snapshot, time_ms }).is_none() {
        all.retain(|key, _| cluster.cache().has(Kind::PersistentVolumeClaim, key));
    }
}

fn remembered_ms(cluster: &Cluster, claim: &Claim, copy: &Standby) -> Option<i64> {
    let all = lock(&cluster.confirmations.0);
    let last = all.get(&claim.key())?;

    (last.copy_id == claim.copy_id() && last.snapshot == copy.snapshot).then_some(last.time_ms)
}

/// Whether a claim whose data is unchanged may have the idle mark. An older server would take its copy for an old one.
pub fn is_allowed(cluster: &Cluster, claim: &Claim) -> bool {
    let servers = others_running(cluster.sessions.identity(), cluster.cache());

    servers.iter().all(|server| server.knows_idle_standby) && may_be_idle(cluster.cache(), claim, cluster.now_ms())
}

/// Checks an idle claim. Returns the time until the next check.
pub async fn check(cluster: &Cluster, claim: &Claim) -> Attempt<Duration> {
    let data = claim.data();
    if !data.standby_idle {
        return Ok(Duration::ZERO);
    }
    let Some((policy, copy)) = data.standby_policy().zip(data.standby) else { return Ok(RECONNECT_INTERVAL) };

    let started = Instant::now();
    let previous_ms = remembered_ms(cluster, claim, &copy).unwrap_or_else(|| copy.time_ms());
    let timeout = Duration::from_millis(policy.old_after_ms().unsigned_abs());
    let is_confirmed = tokio::time::timeout(timeout, confirm(cluster, claim, &copy)).await.unwrap_or(false);

    if is_confirmed && is_allowed(cluster, claim) && standby::record_fits_pods(cluster, claim)? {
        size::warn_if_full(cluster, claim, previous_ms, 0).await;

        let interval = Duration::from_secs(policy.max_age_seconds.into()) / 2;
        return Ok(interval.saturating_sub(started.elapsed()));
    }

    let latest = match tokio::time::timeout(RECALL_TIMEOUT, recall(cluster, claim, &copy)).await {
        Ok(Ok(latest)) => latest,
        _ => with_latest_time(&copy, &[remembered_ms(cluster, claim, &copy)], cluster.now_ms()),
    };
    cluster.change_records(std::slice::from_ref(claim), |data| remove_mark(data, &copy, &latest)).await?;

    Ok(Duration::ZERO)
}

/// Does nothing if a round has recorded another copy meanwhile.
fn remove_mark(data: &mut DataRecord, checked: &Standby, latest: &Standby) {
    if data.standby.as_ref() == Some(checked) {
        data.standby = Some(latest.clone());
        data.standby_idle = false;
    }
}

/// As [`is_current`], but a server that does not know the time of the last check waits for the standby's agent.
async fn confirm(cluster: &Cluster, claim: &Claim, copy: &Standby) -> bool {
    loop {
        if let Ok(is_current) = is_current(cluster, claim, copy).await {
            return is_current;
        }

        let knows_time = remembered_ms(cluster, claim, copy).is_some()
            || recall(cluster, claim, copy).await.is_ok_and(|latest| latest != *copy);
        let nodes = [claim.node().unwrap_or_default(), &copy.node];
        if knows_time || claim.is_lost() || nodes.iter().any(|node| cluster.check_node(node).is_err()) {
            return false;
        }

        tokio::time::sleep(RECONNECT_INTERVAL).await;
    }
}

/// Returns whether the volume is equal to its recorded copy, and the standby's node still has that copy.
pub async fn is_current(cluster: &Cluster, claim: &Claim, copy: &Standby) -> Attempt<bool> {
    let source = claim.node().unwrap_or_default();
    if !supports_checks(cluster.cache(), source) || !supports_checks(cluster.cache(), &copy.node) {
        return Ok(false);
    }

    // A write after this time may come too late for the comparison.
    let time_ms = cluster.now_ms();
    let work = Work::CompareSnapshot { claim: CopyName::of(claim), snapshot: copy.snapshot };
    match cluster.while_heard(&[source], Agent::ask(&cluster.tunnels, source, &work)).await? {
        Some(Report::Compared { is_unchanged: true }) => remember(cluster, claim, copy.snapshot, time_ms),
        Some(Report::Compared { is_unchanged: false }) => return Ok(false),
        _ => return Err(wrong_answer(source)),
    }

    let state = ask_standby(cluster, claim, copy, Some(time_ms)).await?;
    Ok(state.snapshots.contains(&copy.snapshot))
}

/// The recorded copy, with the time of the last check that this server or the standby's agent remembers.
pub async fn recall(cluster: &Cluster, claim: &Claim, copy: &Standby) -> Attempt<Standby> {
    let state = ask_standby(cluster, claim, copy, None).await?;
    let confirmed_ms = [state.current_at_ms, remembered_ms(cluster, claim, copy)];

    Ok(with_latest_time(copy, &confirmed_ms, cluster.now_ms()))
}

/// The copies that a promotion of these claims would use, each with its latest known time.
pub async fn copies_to_promote(cluster: &Cluster, claims: &[Claim]) -> Attempt<Vec<Standby>> {
    let mut copies = Vec::new();
    let mut available = Vec::new();
    for claim in claims {
        let stored = cluster.claim(claim.namespace(), claim.name())?.data().standby;
        let copy = stored.ok_or_else(|| Setback::Wait(format!("claim {} has no standby copy now", claim.name())))?;

        available.push(ask_standby(cluster, claim, &copy, None).await?.snapshots);
        copies.push(recall(cluster, claim, &copy).await?);
    }

    let recorded: Vec<u64> = copies.iter().map(|copy| copy.snapshot).collect();
    for (copy, snapshot) in copies.iter_mut().zip(snapshots_of_one_instant(&recorded, &available)) {
        copy.snapshot = snapshot;
    }

    Ok(copies)
}

/// The oldest of the copies on `node`. An idle volume's copy can be current while that of its busy neighbour lags.
pub async fn oldest_copy(cluster: &Cluster, claims: &[Claim], node: &str) -> Attempt<Option<Standby>> {
    let mut copies = Vec::new();
    for claim in claims {
        if let Some(copy) = claim.data().standby.filter(|copy| copy.node == node) {
            copies.push(recall(cluster, claim, &copy).await?);
        }
    }

    Ok(copies.into_iter().min_by_key(Standby::time_ms))
}

/// See [`Work::CheckStandby`]. Nothing is known about the copy of an older agent.
async fn ask_standby(
    cluster: &Cluster,
    claim: &Claim,
    copy: &Standby,
    current_at_ms: Option<i64>,
) -> Attempt<StandbyState> {
    if !supports_checks(cluster.cache(), &copy.node) {
        return Ok(StandbyState::default());
    }

    let work = Work::CheckStandby { claim: CopyName::of(claim), snapshot: copy.snapshot, current_at_ms };
    match cluster.while_heard(&[&copy.node], Agent::ask(&cluster.tunnels, &copy.node, &work)).await? {
        Some(Report::Standby(state)) => Ok(state),
        _ => Err(wrong_answer(&copy.node)),
    }
}
