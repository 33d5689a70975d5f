//! Checks the standby copies (replicas on a second node) of volumes that do not change.
//!
//! A sync round that finds a volume unchanged marks it as idle in the PVC's replication state (`DataRecord`). From then
//! on, checks replace the rounds. They write nothing, not even to the datastore: the time of the last one stays in the
//! memory of this server and of the standby's agent. The first check that fails stores that time and removes the idle
//! flag, and the rounds resume.

use std::time::{Duration, Instant};

use minipod_proto::volume_data::{DataRecord, Standby};

use crate::{
    Cluster, RecordedClaim,
    decide::idle::with_latest_time,
    job_error::JobResult,
    standby::{
        self,
        idle::{fetch_last_check, is_allowed, is_current},
        size,
    },
};

/// How often to repeat a check while the agents connect to a server that has just started.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for asking an agent about the last check. It responds from memory.
const RECALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks an idle PVC. Returns the time until the next check.
pub async fn check(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let data = claim.record();
    if !data.standby_idle {
        return Ok(Duration::ZERO);
    }
    let Some((policy, copy)) = data.standby_policy().zip(data.standby.clone()) else { return Ok(RECONNECT_INTERVAL) };

    let started = Instant::now();
    let previous_ms = cluster.confirmations.last_ms(claim, &copy).unwrap_or_else(|| copy.time_ms());
    let timeout = Duration::from_millis(policy.old_after_ms().unsigned_abs());
    let is_confirmed = tokio::time::timeout(timeout, confirm(cluster, claim, &copy)).await.unwrap_or(false);

    if is_confirmed && is_allowed(cluster, claim, data) && standby::record_fits_pods(cluster, claim)? {
        size::warn_if_full(cluster, claim, previous_ms, 0).await;

        let interval = Duration::from_secs(policy.max_age_seconds.into()) / 2;
        return Ok(interval.saturating_sub(started.elapsed()));
    }

    let latest = match tokio::time::timeout(RECALL_TIMEOUT, fetch_last_check(cluster, claim, &copy)).await {
        Ok(Ok(latest)) => latest,
        _ => with_latest_time(&copy, &[cluster.confirmations.last_ms(claim, &copy)], cluster.now_ms()),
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
async fn confirm(cluster: &Cluster, claim: &RecordedClaim, copy: &Standby) -> bool {
    loop {
        if let Ok(is_current) = is_current(cluster, claim, copy).await {
            return is_current;
        }

        let knows_time = cluster.confirmations.last_ms(claim, copy).is_some()
            || fetch_last_check(cluster, claim, copy).await.is_ok_and(|latest| latest != *copy);
        let nodes = [claim.node().unwrap_or_default(), &copy.node];
        if knows_time || claim.is_lost() || nodes.iter().any(|node| cluster.check_node(node).is_err()) {
            return false;
        }

        tokio::time::sleep(RECONNECT_INTERVAL).await;
    }
}
