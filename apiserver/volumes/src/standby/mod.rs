//! Replicates a pod's PVCs asynchronously to their *standby copies* on a second node. A sync
//! *round* snapshots all of them at one point in time, sends each snapshot to that node, and records them in one
//! transaction. It skips unchanged (*idle*) PVCs. A *promotion* turns a standby copy into the primary.
//!
//! Each PVC's replication state (`DataRecord`, its *record*) also lists incomplete and leftover copies (`spares`),
//! and the `hold` that locks pods out during a move or restore.
//!
//! | file | purpose |
//! |---|---|
//! | `idle.rs`, `idle_check.rs` | check the copies of volumes that do not change |
//! | `health.rs` | records damage in volumes and their copies |
//! | `size.rs` | expands their disks |

pub(crate) mod health;
pub(crate) mod idle;
pub(crate) mod idle_check;
mod size;

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use minipod_proto::{
    Kind, Resource,
    error_reason::ErrorReason,
    v1::PersistentVolumeClaim as Claim,
    volume_data::{Role, Standby, StandbyProblem},
    volume_work::{CopyName, Order, Report, Work},
};

use crate::{
    Cluster, RecordedClaim,
    decide::{
        agenda::Action,
        disk::is_standby_old,
        fencing::why_no_failover,
        group::{ClaimGroup, has_standby},
        record,
        target::{NodeRanking, NodeSearch, check_disk},
    },
    job_error::{JobError, JobResult},
    jobs::{
        cluster::{POLL, uids},
        node_task::{NodeTask, unexpected_response},
    },
};

/// How long a standby copy stays assigned to an unreachable node. A reboot should not trigger a full resync.
const UNREACHABLE_GRACE_MS: i64 = 300_000;
/// Retry delay while another job has locked the PVCs.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The status message for a copy that is stale although no round has failed.
const SLOW: &str = "its renewal is slow, or waits for other copies";
/// Retry delay for a damaged volume. Each attempt may send everything up to the damaged block.
const DAMAGED_RETRY_DELAY: Duration = Duration::from_mins(1);
/// A failed round is retried within this time.
const RETRIED_WITHIN_MS: i64 = 5_000;

/// Runs one round for a PVC and the other PVCs of its pods. Returns the delay until the next attempt.
pub async fn renew(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let begun = Instant::now();
    report_if_stale(cluster, claim, begun).await;
    let mut renewal = Box::pin(renew_under_lock(cluster, claim));
    loop {
        match tokio::time::timeout(BUSY_RETRY_DELAY, &mut renewal).await {
            Ok(outcome) => return outcome,
            Err(_) => report_if_stale(cluster, claim, begun).await,
        }
    }
}

/// Records an event and a status message, once, if the copy in `seen` is still the PVC's standby and has become stale.
async fn report_if_stale(cluster: &Cluster, seen: &RecordedClaim, begun: Instant) {
    let before = seen.record();
    if !is_standby_old(before, cluster.now_ms(), i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX)) {
        return;
    }

    let note = |_, claim: &mut Claim| {
        let data = claim.data()?;
        if data.standby != before.standby || !data.standby_problem.is_empty() {
            return Err(JobError::wait("the copy is renewed, or has its event".to_owned()));
        }
        claim.change_data(|data| data.set_standby_problem(StandbyProblem::Slow, SLOW))?;
        Ok(())
    };
    if cluster.change_claims(std::slice::from_ref(seen), &[], note).await.is_ok() {
        let state = if before.standby.is_some() { "much older than maxAgeSeconds" } else { "still missing" };
        let message = format!("the standby copy is {state}: {SLOW}");
        cluster.warn(Kind::PersistentVolumeClaim, seen.meta(), "StandbyOld", message);
    }
}

/// The current state of the PVCs whose copies are synced together. One with an unreadable record is left out.
pub fn group_of(cluster: &Cluster, seen: &RecordedClaim) -> JobResult<ClaimGroup> {
    let claim = cluster.claim(seen.namespace(), seen.name())?;
    Ok(ClaimGroup::around(cluster.cache(), &claim, |other| has_standby(other) && !other.is_lost()))
}

async fn renew_under_lock(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let group = group_of(cluster, claim)?;
    let Some(guard) = cluster.locks.try_take(uids(&group.claims)) else { return Ok(BUSY_RETRY_DELAY) };
    let mut delay = Duration::ZERO;
    for claim in &group.claims {
        if size::reconcile(cluster, claim).await.is_err() {
            delay = BUSY_RETRY_DELAY;
        }
    }

    // A promotion needs this lock, and must not be blocked while this job waits for a slot.
    drop(guard);
    let slot = cluster.slots.take(Action::RenewStandby, claim.namespace()).await;
    let present = cluster.claim(claim.namespace(), claim.name())?;
    let data = present.record();
    if present.copy_name().id() != claim.copy_name().id()
        || data.standby != claim.record().standby
        || data.hold.is_some()
    {
        return Ok(delay);
    }

    let group = group_of(cluster, claim)?;
    let Some(guard) = cluster.locks.try_take(uids(&group.claims)) else { return Ok(BUSY_RETRY_DELAY) };
    let begun_ms = cluster.now_ms();
    let sent_bytes = AtomicU64::default();
    let renewed = match choose_node(cluster, &group).await {
        Ok(target) => replicate_to(cluster, &group, &target, RoundScope::ChangedClaims, &sent_bytes).await,
        Err(error) => Err(error),
    };

    drop((guard, slot));
    let previous_ms = match &renewed {
        Ok(()) => data.standby.as_ref().map_or(0, |copy| copy.time_ms()),
        Err(error) => {
            report_failure(cluster, &present, &group, error).await?;
            begun_ms - RETRIED_WITHIN_MS
        }
    };
    for claim in &group.claims {
        size::warn_if_full(cluster, claim, previous_ms, sent_bytes.load(Ordering::Relaxed)).await;
    }

    if renewed.is_err() && group.claims.iter().any(|claim| !claim.record().volume_damage.is_empty()) {
        return Ok(DAMAGED_RETRY_DELAY);
    }
    renewed.map(|()| delay)
}

async fn report_failure(
    cluster: &Cluster,
    claim: &RecordedClaim,
    group: &ClaimGroup,
    error: &JobError,
) -> JobResult<()> {
    if matches!(claim.record().standby_problem_kind(), None | Some(StandbyProblem::Slow)) {
        let message = format!("the standby copy is not renewed: {}", error.message());
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "StandbyFailed", message);
    }
    cluster
        .change_records(&group.claims, |data| data.set_standby_problem(StandbyProblem::SyncFailed, error.message()))
        .await
}

async fn choose_node(cluster: &Cluster, group: &ClaimGroup) -> JobResult<String> {
    let records: Vec<_> = group.claims.iter().map(RecordedClaim::record).collect();
    if let Some(copy) = records.iter().find_map(|data| data.standby.as_ref()) {
        let is_recent = records.iter().any(|data| data.standby_idle)
            || (cluster.now_ms() - copy.time_ms()).abs() < UNREACHABLE_GRACE_MS;
        let exists = cluster.cache().has(Kind::Node, &copy.node);
        match cluster.check_writable_node(&copy.node) {
            Ok(()) => return Ok(copy.node.clone()),
            Err(silent) if exists && is_recent => return Err(silent),
            Err(_) => {}
        }
    }

    let spares = records.iter().flat_map(|data| &data.spares);
    let begun: Vec<&str> = spares.filter(|it| it.role == Role::Standby).map(|it| it.node.as_str()).collect();
    let except = group.claims.first().and_then(|claim| claim.node()).unwrap_or_default();
    let group = &crate::future_pods::add_to(cluster, group).await;
    let ranking =
        NodeSearch { view: cluster.cache(), group, ledger_of: &|_| None, wanted: "", except, preferred: &begun }.rank();
    first_with_space(cluster, ranking, group, &vec![0; group.claims.len()]).await
}

/// The first ranked node with enough disk space for the group. `data_bytes` gives the size of each PVC.
pub async fn first_with_space(
    cluster: &Cluster,
    mut ranking: NodeRanking,
    group: &ClaimGroup,
    data_bytes: &[u64],
) -> JobResult<String> {
    /// Timeout for measuring the partial copy from an earlier attempt.
    const MEASURE_MS: u64 = 5_000;
    let copies: Vec<CopyName> = group.claims.iter().map(RecordedClaim::copy_name).collect();
    let mut unreachable = None;
    for node in std::mem::take(&mut ranking.nodes) {
        match NodeTask::inspect(&cluster.tunnels, &node, &copies, MEASURE_MS).await {
            Ok(found) => match check_disk(&copies, data_bytes, &found) {
                Ok(()) => return Ok(node),
                Err(why) => ranking.refusals.insert(0, format!("node {node}: {why}")),
            },
            Err(error) => unreachable = Some(error),
        }
    }

    Err(unreachable.unwrap_or_else(|| JobError::fail(ranking.no_fit_message()).with_reason(ErrorReason::NoNodeFits)))
}

/// What a round sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundScope {
    /// Incremental data for the PVCs that have changed.
    ChangedClaims,
    /// Incremental data for all PVCs, each from a new snapshot.
    AllClaims,
}

/// Runs a round for a volume move, without skipping any PVC.
pub async fn round(cluster: &Cluster, group: &ClaimGroup, target: &str, progress: &AtomicU64) -> JobResult<()> {
    replicate_to(cluster, group, target, RoundScope::AllClaims, progress).await
}

/// Copies the group's PVCs to `target`, and records the copies. Adds the sent bytes to `progress`.
async fn replicate_to(
    cluster: &Cluster,
    group: &ClaimGroup,
    target: &str,
    scope: RoundScope,
    progress: &AtomicU64,
) -> JobResult<()> {
    let claims = group.claims.iter().map(|seen| cluster.claim(seen.namespace(), seen.name()));
    let records: Vec<_> = claims.map(|claim| Ok(claim?.record().clone())).collect::<JobResult<_>>()?;
    let source = group.claims.first().and_then(|claim| claim.node()).unwrap_or_default();
    let now = cluster.registry().now();
    if !records.iter().all(|data| record::has_standby_disk(data, target)) {
        cluster.change_records(&group.claims, |data| record::announce_copy(data, target, Role::Standby, now)).await?;
    }

    let mut members = Vec::new();
    for (claim, data) in group.claims.iter().zip(records) {
        let is_skipped =
            scope == RoundScope::ChangedClaims && data.standby.as_ref().is_some_and(|copy| copy.node == target);
        members.push(Member { claim, recorded: data.standby.unwrap_or_default(), is_skipped, is_sent_whole: false });
    }

    let mut round = Round { cluster, source, target, progress, members };
    let snapshot = cluster.while_disks_respond(&[source, target], round.copy()).await?;

    let no_failover = failover_blocker(cluster, &ClaimGroup::of(cluster.cache(), group.claims.clone()));
    let copy = Standby { node: target.to_owned(), snapshot, time: now.into() };
    cluster
        .change_claims(&group.claims, &[], |position, claim| {
            round.members[position].record(cluster, claim, &copy, &no_failover)
        })
        .await
}

/// Why the group's PVCs must not fail over; empty if they may.
fn failover_blocker(cluster: &Cluster, group: &ClaimGroup) -> String {
    let source = group.claims.first().and_then(|claim| claim.node()).unwrap_or_default();
    let node = cluster.node_state(source).node;

    node.and_then(|node| why_no_failover(cluster.cache(), &node, group)).unwrap_or_default()
}

/// Whether the PVC's record still matches its pods, so that no round is needed. A new pod can prevent a failover, or
/// combine PVCs whose copies are on different nodes.
pub fn record_fits_pods(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<bool> {
    let group = group_of(cluster, claim)?;
    let data = claim.record();
    let nodes: BTreeSet<String> =
        group.claims.iter().filter_map(|member| Some(member.record().standby.as_ref()?.node.clone())).collect();

    Ok(nodes.len() == 1 && (!data.fails_over() || data.no_failover == failover_blocker(cluster, &group)))
}

/// See [`Work::Snapshot`]. Returns the snapshot number that they share.
pub async fn take_snapshots(cluster: &Cluster, source: &str, claims: Vec<CopyName>, recorded: u64) -> JobResult<u64> {
    match NodeTask::ask(&cluster.tunnels, source, &Work::Snapshot { claims, recorded }).await? {
        Some(Report::Snapshots(numbers)) => numbers.first().copied().ok_or_else(|| unexpected_response(source)),
        _ => Err(unexpected_response(source)),
    }
}

/// A PVC in a round.
struct Member<'a> {
    claim: &'a RecordedClaim,
    /// The copy before the round. Without one, its snapshot is 0.
    recorded: Standby,
    /// Whether that copy is current, as far as the round has checked.
    is_skipped: bool,
    /// Whether the round has sent all data, so that no block of an earlier copy is left.
    is_sent_whole: bool,
}

impl Member<'_> {
    /// Writes the result of the round into the stored `claim`.
    fn record(&self, cluster: &Cluster, claim: &mut Claim, of_round: &Standby, no_failover: &str) -> JobResult<()> {
        let before = claim.data()?;
        let mut copy = of_round.clone();
        if self.is_skipped {
            let Some(stored) = before.standby.clone().filter(|stored| stored.snapshot == self.recorded.snapshot) else {
                return Err(JobError::wait(format!("persistentvolumeclaim {:?} has changed", claim.name())));
            };

            // A busy PVC in the same group must not cause writes to an idle PVC's record.
            let stays_idle = before.standby_idle && idle::is_allowed(cluster, claim, &before);
            copy = if stays_idle { stored } else { Standby { time: copy.time, ..stored } };
        }

        claim.change_data(|data| {
            record::renew_standby(data, &copy, cluster.registry().now());
            if self.is_sent_whole {
                data.standby_verified_at = None;
            }
            data.no_failover = if data.fails_over() { no_failover.to_owned() } else { String::new() };
        })?;

        if self.is_skipped && idle::is_allowed(cluster, claim, &claim.data()?) {
            claim.change_data(|data| data.standby_idle = true)?;
        }

        Ok(())
    }
}

/// A sync round between its source and target nodes.
struct Round<'a> {
    cluster: &'a Cluster,
    source: &'a str,
    target: &'a str,
    progress: &'a AtomicU64,
    members: Vec<Member<'a>>,
}

impl Round<'_> {
    /// Returns the number of the newest snapshot.
    async fn copy(&mut self) -> JobResult<u64> {
        let Round { cluster, source, target, progress, .. } = *self;
        let newest = self.members.iter().map(|member| member.recorded.snapshot).max().unwrap_or(0);

        self.include_changed().await?;
        if self.included().is_empty() {
            return Ok(newest);
        }

        // The skipped PVCs are from the same point in time only if they are still unchanged after the snapshots.
        let mut snapshot = take_snapshots(cluster, source, self.included(), newest).await?;
        while self.include_changed().await? {
            snapshot = take_snapshots(cluster, source, self.included(), newest).await?;
        }

        for member in &mut self.members {
            if member.is_skipped {
                continue;
            }

            // The PVC may have been deleted during an earlier transfer.
            cluster.check_same_copies(std::slice::from_ref(member.claim)).await?;

            let claim = &member.claim.copy_name();
            let work = Work::ReceiveSnapshot { claim: claim.clone(), snapshot, recorded: member.recorded.snapshot };
            let receiver = NodeTask::start(&cluster.tunnels, target, &work).await?;
            let bases = Transfer { cluster, source, claim, snapshot, progress }.run(receiver).await?;

            member.is_sent_whole = bases.is_empty();
            if member.is_sent_whole && member.recorded.node == target {
                let message = format!("the standby copy on node {target} was missing and has been sent again");
                cluster.warn(Kind::PersistentVolumeClaim, member.claim.meta(), "StandbyDamaged", message);
            }
        }

        Ok(snapshot)
    }

    /// Stops skipping the PVCs whose copies are not current. Returns whether there were any.
    async fn include_changed(&mut self) -> JobResult<bool> {
        let mut has_found = false;
        for member in &mut self.members {
            if member.is_skipped && !idle::is_current(self.cluster, member.claim, &member.recorded).await? {
                member.is_skipped = false;
                has_found = true;
            }
        }

        Ok(has_found)
    }

    fn included(&self) -> Vec<CopyName> {
        self.members.iter().filter(|member| !member.is_skipped).map(|member| member.claim.copy_name()).collect()
    }
}

/// The transfer of one snapshot to the standby's node.
struct Transfer<'a> {
    cluster: &'a Cluster,
    source: &'a str,
    claim: &'a CopyName,
    snapshot: u64,
    progress: &'a AtomicU64,
}

impl Transfer<'_> {
    /// Returns the snapshots that the receiver has offered as a base for the changes.
    async fn run(&self, mut receiver: NodeTask) -> JobResult<Vec<u64>> {
        let Some(Report::Snapshots(bases)) = receiver.next().await? else { return Err(receiver.failure().await) };
        let work = Work::SendSnapshot { claim: self.claim.clone(), snapshot: self.snapshot, bases: bases.clone() };
        let mut sender = NodeTask::start(&self.cluster.tunnels, self.source, &work).await?;
        let before = self.progress.load(Ordering::Relaxed);
        let bytes = sender.bytes_to(&receiver);
        let count = async {
            loop {
                tokio::time::sleep(POLL).await;
                self.progress.store(before + sender.progress.load(Ordering::Relaxed), Ordering::Relaxed);
            }
        };

        // Cancelling the other arms is harmless: they are no longer needed.
        tokio::select! {
            () = bytes => {}
            () = count => {}
            error = receiver.failure() => return Err(error),
        }

        // The receiver must not mistake a truncated stream for a complete one.
        self.progress.store(before + sender.passed().await?, Ordering::Relaxed);
        receiver.order(Order::EndOfData).await;
        receiver.next().await?;

        Ok(bases)
    }
}
