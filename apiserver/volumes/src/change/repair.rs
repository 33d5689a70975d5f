//! The job that replaces a standby copy (a PVC's replica on a second node) after its node has found it damaged.

use std::time::Duration;

use minipod_proto::{Kind, Resource};

use super::verify::Verification;
use crate::{
    Cluster, RecordedClaim,
    decide::health::node_to_repair,
    job_error::{JobErrorKind, JobResult},
    jobs::cluster::change_lock_names,
    standby,
};

/// The delay while a node or a lock is unavailable.
const WAIT_DELAY: Duration = Duration::from_secs(10);
/// Each attempt reads the whole copy, so one that has failed is not repeated at once.
const RETRY_DELAY: Duration = Duration::from_mins(1);
/// The delay after a new copy was damaged too. Rewriting it more often would finish off the node's disk.
const FAILURE_DELAY: Duration = Duration::from_hours(1);

/// Sends a damaged standby copy again. Returns the time until the next attempt, if one is needed.
pub async fn repair_standby(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let data = claim.record();
    let Some(target) = node_to_repair(data) else { return Ok(Duration::ZERO) };

    // A move verifies and replaces the copies on its own.
    let group = &standby::group_of(cluster, claim)?;
    let Some(_guard) = cluster.locks.try_take(change_lock_names(&group.claims)) else { return Ok(WAIT_DELAY) };

    let verification = Verification { cluster, group, target, holds_lock: false };
    let nodes = [claim.node().unwrap_or_default(), target];
    let Err(error) = cluster.while_disks_respond(&nodes, verification.run()).await else { return Ok(Duration::ZERO) };

    let delay = match error.kind {
        JobErrorKind::Wait => return Ok(WAIT_DELAY),
        JobErrorKind::Retry => RETRY_DELAY,
        JobErrorKind::Fail => FAILURE_DELAY,
    };
    let message = format!("the damaged standby copy is not replaced: {}", error.message());
    cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "StandbyFailed", message);

    Ok(delay)
}
