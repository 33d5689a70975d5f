//! Decisions about a PVC with a standby copy (a replica on a second node): its resize status,
//! and whether the copy is stale.

use minipod_proto::{
    annotation_record::RecordError,
    claims::STORAGE,
    v1::{PersistentVolumeClaim as Claim, PersistentVolumeClaimCondition, Time},
    volume_data::{DataRecord, RESIZE_ERROR},
};

/// The first sync transfers all data, so it is allowed at least this long.
const FIRST_COPY_MS: i64 = 60_000;

/// A failure to expand the PVC's disk images to the requested size.
#[derive(Debug, Clone)]
pub struct ResizeFailure {
    /// The requested size, as written in the PVC's spec.
    pub request: String,
    /// The cause and the remedy, for users.
    pub message: String,
}

/// Records the size that the PVC's disk enforces. The status uses Kubernetes' standard resize fields (KEP-1790).
///
/// # Errors
/// If the record is unreadable.
pub fn record_size(
    claim: &mut Claim,
    disk_bytes: u64,
    failure: Option<&ResizeFailure>,
    now: Time,
) -> Result<(), RecordError> {
    claim.change_data(|data| data.disk_bytes = Some(disk_bytes))?;
    let capacity = claim.capacity()?;
    let status = claim.status.get_or_insert_default();
    status.capacity.extend(capacity.map(|size| (STORAGE.to_owned(), size)));

    // The message includes a node's free space, and so would change with each attempt.
    if failure.map(|failure| &failure.request) == status.allocated_resources.get(STORAGE) {
        return Ok(());
    }

    status.conditions.retain(|condition| condition.r#type != RESIZE_ERROR);
    status.allocated_resources.clear();
    status.allocated_resource_statuses.clear();
    let Some(failure) = failure else { return Ok(()) };
    status.allocated_resources.insert(STORAGE.to_owned(), failure.request.clone());
    status.allocated_resource_statuses.insert(STORAGE.to_owned(), "NodeResizeInfeasible".to_owned());
    status.conditions.push(PersistentVolumeClaimCondition {
        r#type: RESIZE_ERROR.to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(now),
        message: failure.message.clone(),
        ..PersistentVolumeClaimCondition::default()
    });
    Ok(())
}

/// Whether the PVC's disk has yet to grow to the requested size.
pub fn is_below_requested_size(claim: &Claim, data: &DataRecord) -> bool {
    data.disk_bytes.is_some_and(|bytes| bytes < claim.size_bytes())
}

/// Whether the standby copy is much older than its target age. `round_ms` is how long the current sync round has run or
/// waited. It is used as the age if the copy is missing or has a future timestamp.
pub fn is_standby_old(data: &DataRecord, now_ms: i64, round_ms: i64) -> bool {
    let Some(policy) = data.standby_policy() else { return false };
    let limit_ms = policy.old_after_ms();
    match &data.standby {
        Some(_) if data.standby_idle => false,
        Some(copy) => (now_ms - copy.time_ms()).max(round_ms) > limit_ms,
        None => round_ms > limit_ms.max(FIRST_COPY_MS),
    }
}
