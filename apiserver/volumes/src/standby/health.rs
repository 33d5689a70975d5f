//! Fetches what the nodes have found out about the *disks* (btrfs images) of a PVC and of its
//! standby copy. The PVC's record changes only with a new result.

use std::time::Duration;

use minipod_proto::{
    Kind, Resource,
    v1::Time,
    volume_work::{DiskHealth, Report, Work},
};

use crate::{
    Cluster, RecordedClaim,
    decide::{
        agenda::has_agent,
        health::{record_standby_health, record_volume_health, standby_node},
    },
    job_error::JobResult,
    jobs::node_task::NodeTask,
};

/// The agents respond from memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Records the latest results. Returns the time until the next check.
pub async fn check(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    check_volume(cluster, claim).await?;
    check_standby(cluster, claim).await?;

    Ok(CHECK_INTERVAL)
}

/// Records the latest result for the disk that the pods use.
pub async fn check_volume(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<()> {
    let node = claim.node().unwrap_or_default();
    let Some(health) = fetch(cluster, claim, node).await else { return Ok(()) };
    cluster.change_records(std::slice::from_ref(claim), |data| record_volume_health(data, &health)).await?;

    if let DiskHealth::Damaged { message } = health
        && claim.record().volume_damage.is_empty()
    {
        let advice = format!("see the ways out: minictl why pvc/{} -n {}", claim.name(), claim.namespace());
        let message = format!("on node {node}, {message}; {advice}");
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "VolumeDamaged", message);
    }

    Ok(())
}

async fn check_standby(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<()> {
    let data = claim.record();
    let Some(node) = standby_node(data) else { return Ok(()) };

    let intact_at = match fetch(cluster, claim, node).await {
        Some(DiskHealth::Intact { verified_at_ms }) => Some(Time::from_unix_ms(verified_at_ms)),
        Some(DiskHealth::Damaged { .. }) => None,
        None => return Ok(()),
    };
    cluster.change_records(std::slice::from_ref(claim), |data| record_standby_health(data, node, intact_at)).await
}

/// Returns `None` if the node does not respond, or has no result. The record then keeps the last one.
async fn fetch(cluster: &Cluster, claim: &RecordedClaim, node: &str) -> Option<DiskHealth> {
    if !has_agent(cluster.cache(), node) {
        return None;
    }

    let work = Work::CheckHealth { claim: claim.copy_name() };
    match cluster.while_reachable(&[node], NodeTask::ask(&cluster.tunnels, node, &work)).await {
        Ok(Some(Report::Health(health))) => health,
        _ => None,
    }
}
