//! Volume expansion and usage warnings for a PVC with a standby copy (a replica on a second
//! node). Syncs, moves and restores use the actual size of the PVC's disk image, as recorded in its replication state
//! (`DataRecord`), so a size request that no node can satisfy blocks none of them.

use minipod_proto::{
    Kind, Resource, claims,
    quantity::Quantity,
    v1::PersistentVolumeClaim as Claim,
    volume_work::{CopyName, InspectedClaim, Work},
};

use crate::{
    Cluster, RecordedClaim,
    decide::{
        disk::{ResizeFailure, record_size},
        target::check_disk,
    },
    job_error::{JobError, JobErrorKind, JobResult, mebibytes},
    jobs::node_task::NodeTask,
};

/// A PVC that changes slowly gets the event `NearlyFull` this often. Events are kept for an hour.
const WARN_EVERY_MS: i64 = 600_000;
/// Timeout for measuring a PVC. Measuring delays the next sync round.
const MEASURE_MS: u64 = 1_000;

async fn inspect(cluster: &Cluster, claim: &RecordedClaim, measure_ms: u64) -> JobResult<InspectedClaim> {
    let found = cluster.inspect(claim.node().unwrap_or_default(), &[claim.copy_name()], measure_ms).await?;
    Ok(found.claims.first().copied().unwrap_or_default())
}

/// Expands the PVC's disk to the requested size, and records the resulting size.
pub async fn reconcile(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<()> {
    let data = claim.record();
    let wanted_bytes = claim.size_bytes();

    // A PVC without a standby copy may have received another disk, and a disk may have grown although the agent's
    // response was lost.
    let has_tried = claim.status.as_ref().is_some_and(|status| !status.allocated_resources.is_empty());
    let known = data.disk_bytes.filter(|bytes| *bytes >= wanted_bytes && data.standby.is_some() && !has_tried);
    let reported = match known {
        Some(bytes) => Some(bytes),
        None => inspect(cluster, claim, 0).await?.limit_bytes.or(data.disk_bytes),
    };

    // The node has no disk for the PVC.
    let Some(mut disk_bytes) = reported else { return Ok(()) };
    let mut failure = None;

    // Wait for the first standby copy: its node must have enough space too, and is not known yet.
    let awaits_copy = data.standby.is_none() && data.standby_problem.is_empty();
    if disk_bytes < wanted_bytes && !awaits_copy {
        match grow(cluster, claim).await {
            Ok(()) => disk_bytes = wanted_bytes,
            Err(error) => failure = Some(describe(claim, disk_bytes, &error)),
        }
    }

    let now = cluster.registry().now();
    let record = |_, claim: &mut Claim| Ok(record_size(claim, disk_bytes, failure.as_ref(), now)?);
    cluster.change_claims(std::slice::from_ref(claim), &[], record).await?;
    if let Some(failure) = failure.filter(|_| claim.resize_problem().is_none()) {
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "VolumeResizeFailed", failure.message);
    }

    Ok(())
}

fn describe(claim: &RecordedClaim, disk_bytes: u64, error: &JobError) -> ResizeFailure {
    let request = claims::size(claim).unwrap_or_default().to_owned();
    let message = format!(
        "the PVC cannot grow to {request}: {}; make room, or lower spec.resources.requests.storage to {} or more",
        error.message(),
        Quantity::from_size(disk_bytes)
    );
    ResizeFailure { request, message }
}

/// Expands the disk on the PVC's node. The standby copy's disk is expanded in the next sync round.
async fn grow(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<()> {
    let larger = CopyName { disk_bytes: Some(claim.size_bytes()), ..claim.copy_name() };
    match check_standby_has_space(cluster, claim, &larger).await {
        // A full PVC must be able to grow while its copy is unavailable, but not to a size that has failed before.
        Err(error) if error.kind == JobErrorKind::Wait && claim.resize_problem().is_none() => {}
        checked => checked?,
    }
    let node = claim.node().unwrap_or_default();
    cluster
        .while_reachable(&[node], NodeTask::ask(&cluster.tunnels, node, &Work::Grow { claim: larger }))
        .await
        .map(drop)
}

async fn check_standby_has_space(cluster: &Cluster, claim: &RecordedClaim, larger: &CopyName) -> JobResult<()> {
    let node =
        &claim.record().standby.as_ref().ok_or_else(|| JobError::wait("it has no standby copy".to_owned()))?.node;
    let copies = std::slice::from_ref(larger);
    let found = cluster.inspect(node, copies, 0).await?;
    check_disk(copies, &[0], &found).map_err(|why| JobError::fail(format!("node {node}: {why}")))
}

/// Records an event if a PVC is nearly full. The last check was at `previous_ms`, and `changed_bytes` have changed
/// since.
pub async fn warn_if_full(cluster: &Cluster, claim: &RecordedClaim, previous_ms: i64, changed_bytes: u64) {
    let size_bytes = claim.disk_bytes();
    if changed_bytes < size_bytes / 20 && previous_ms / WARN_EVERY_MS == cluster.now_ms() / WARN_EVERY_MS {
        return;
    }
    if inspect(cluster, claim, MEASURE_MS).await.is_ok_and(|found| found.bytes >= size_bytes / 10 * 9) {
        let size = mebibytes(size_bytes);
        let message = format!("over 90% of {size} are used, and writes beyond that size fail: raise the PVC's size");
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "NearlyFull", message);
    }
}
