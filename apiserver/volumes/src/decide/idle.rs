//! Decisions about idle volumes: PVCs whose data does not change, so that syncing their
//! standby copy (the replica on a second node) can be skipped. `DataRecord` is a PVC's replication state, and its
//! `hold` locks pods out during a move or restore.

use minipod_api_types::ClusterView;
use minipod_proto::{
    Resource,
    claims::Directory,
    v1::{MicroTime, PersistentVolumeClaim as Claim},
    volume_data::{DataRecord, Standby},
};

use super::{
    agenda::{SKEW_MS, is_reachable},
    disk::is_below_requested_size,
};

/// Whether a PVC needs no sync rounds as long as its data does not change.
pub fn may_be_idle(view: &dyn ClusterView, claim: &Claim, data: &DataRecord, now_ms: i64) -> bool {
    let Some((source, copy)) = claim.node().zip(data.standby.as_ref()) else { return false };

    let can_check = [source, &copy.node].into_iter().all(|node| is_reachable(view, node));
    let has_data = matches!(claim.directory(), Directory::At(_)) && !claim.is_lost();
    let is_leaving = data.hold.is_some() || claim.meta().deletion_timestamp.is_some();
    let is_resizing = is_below_requested_size(claim, data)
        || claim.status.as_ref().is_some_and(|status| !status.allocated_resources.is_empty());
    let has_problem = !data.standby_problem.is_empty() || copy.time_ms() > now_ms + SKEW_MS;

    can_check && has_data && !is_leaving && !is_resizing && !has_problem
}

/// The copy with the latest time at which it is known to have been current. Ignores confirmations from the future.
pub fn with_latest_time(copy: &Standby, confirmed_ms: &[Option<i64>], now_ms: i64) -> Standby {
    let plausible = confirmed_ms.iter().flatten().copied().filter(|time_ms| *time_ms <= now_ms + SKEW_MS);

    match plausible.max() {
        Some(time_ms) if time_ms > copy.time_ms() => Standby { time: MicroTime::from_unix_ms(time_ms), ..copy.clone() },
        _ => copy.clone(),
    }
}

/// Chooses snapshots from a single point in time for a pod's PVCs, from those that the standby's node has (in ascending
/// order). They differ from the recorded ones after a datastore restore, and are never older than those.
///
/// The PVCs may have no snapshot number in common, because sync rounds skip unchanged PVCs. The last round may be
/// incomplete, but each PVC's oldest snapshot is from a complete one.
pub fn snapshots_of_one_instant(recorded: &[u64], available: &[Vec<u64>]) -> Vec<u64> {
    let complete_round = available.iter().filter_map(|numbers| numbers.first()).max();

    let mut chosen = recorded.to_vec();
    for (snapshot, numbers) in chosen.iter_mut().zip(available) {
        if let Some(number) = numbers.iter().rfind(|number| Some(*number) <= complete_round) {
            *snapshot = (*snapshot).max(*number);
        }
    }

    chosen
}
