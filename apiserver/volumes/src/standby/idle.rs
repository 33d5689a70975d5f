//! Asks node agents whether a standby copy (a PVC's replica on a second node) is still current, and when it last was.

use minipod_proto::{
    Kind, Resource,
    v1::PersistentVolumeClaim as Claim,
    volume_data::{DataRecord, Standby},
    volume_work::{Report, StandbyState, Work},
};

use crate::{
    Cluster, RecordedClaim,
    decide::idle::{may_be_idle, snapshots_of_one_instant, with_latest_time},
    job_error::{JobError, JobResult},
    jobs::node_task::{NodeTask, unexpected_response},
};

/// Whether an unchanged PVC may be marked idle.
pub fn is_allowed(cluster: &Cluster, claim: &Claim, data: &DataRecord) -> bool {
    may_be_idle(cluster.cache(), claim, data, cluster.now_ms())
}

/// Returns whether the volume matches its recorded copy, and the standby's node still has that copy.
pub async fn is_current(cluster: &Cluster, claim: &RecordedClaim, copy: &Standby) -> JobResult<bool> {
    let source = claim.node().unwrap_or_default();

    // A write after this time may come too late for the comparison.
    let time_ms = cluster.now_ms();
    let work = Work::CompareSnapshot { claim: claim.copy_name(), snapshot: copy.snapshot };
    match cluster.while_reachable(&[source], NodeTask::ask(&cluster.tunnels, source, &work)).await? {
        Some(Report::Compared { is_unchanged: true }) => {
            let exists = |key: &str| cluster.cache().has(Kind::PersistentVolumeClaim, key);
            cluster.confirmations.remember(claim, copy.snapshot, time_ms, exists);
        }
        Some(Report::Compared { is_unchanged: false }) => return Ok(false),
        _ => return Err(unexpected_response(source)),
    }

    let state = ask_standby(cluster, claim, copy, Some(time_ms)).await?;
    Ok(state.snapshots.contains(&copy.snapshot))
}

/// The recorded copy, with the time of the last check that this server or the standby's agent remembers.
pub async fn fetch_last_check(cluster: &Cluster, claim: &RecordedClaim, copy: &Standby) -> JobResult<Standby> {
    let state = ask_standby(cluster, claim, copy, None).await?;

    Ok(with_last_check(cluster, claim, copy, &state))
}

fn with_last_check(cluster: &Cluster, claim: &RecordedClaim, copy: &Standby, state: &StandbyState) -> Standby {
    let confirmed_ms = [state.current_at_ms, cluster.confirmations.last_ms(claim, copy)];

    with_latest_time(copy, &confirmed_ms, cluster.now_ms())
}

/// The copies that would become these PVCs' primaries in a promotion, each with its latest known time.
pub async fn copies_to_promote(cluster: &Cluster, claims: &[RecordedClaim]) -> JobResult<Vec<Standby>> {
    let mut copies = Vec::new();
    let mut available = Vec::new();
    for claim in claims {
        let stored = cluster.claim(claim.namespace(), claim.name())?.record().standby.clone();
        let copy = stored.ok_or_else(|| JobError::wait(format!("PVC {} has no standby copy now", claim.name())))?;

        let state = ask_standby(cluster, claim, &copy, None).await?;
        copies.push(with_last_check(cluster, claim, &copy, &state));
        available.push(state.snapshots);
    }

    let recorded: Vec<u64> = copies.iter().map(|copy| copy.snapshot).collect();
    for (copy, snapshot) in copies.iter_mut().zip(snapshots_of_one_instant(&recorded, &available)) {
        copy.snapshot = snapshot;
    }

    Ok(copies)
}

/// The oldest of the copies on `node`. An idle volume's copy can be current while that of a busy volume of the same pod
/// lags.
pub async fn oldest_copy(cluster: &Cluster, claims: &[RecordedClaim], node: &str) -> JobResult<Option<Standby>> {
    let mut copies = Vec::new();
    for claim in claims {
        if let Some(copy) = claim.record().standby.as_ref().filter(|copy| copy.node == node) {
            copies.push(fetch_last_check(cluster, claim, copy).await?);
        }
    }

    Ok(copies.into_iter().min_by_key(Standby::time_ms))
}

/// See [`Work::CheckStandby`].
async fn ask_standby(
    cluster: &Cluster,
    claim: &RecordedClaim,
    copy: &Standby,
    current_at_ms: Option<i64>,
) -> JobResult<StandbyState> {
    let work = Work::CheckStandby { claim: claim.copy_name(), snapshot: copy.snapshot, current_at_ms };
    match cluster.while_reachable(&[&copy.node], NodeTask::ask(&cluster.tunnels, &copy.node, &work)).await? {
        Some(Report::Standby(state)) => Ok(state),
        _ => Err(unexpected_response(&copy.node)),
    }
}
