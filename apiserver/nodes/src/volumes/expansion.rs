//! Tracks node-side volume expansion. A CSI driver's resizer enlarges the storage and the PersistentVolume. If the file
//! system has to grow too, the resizer says so in the PVC's status, and a node finishes the work.

use minipod_proto::Resource;
use minipod_proto::claims::{self, STORAGE};
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{ExpansionReport, PersistentVolumeClaim, PersistentVolumeClaimCondition, Time};
use minipod_volume_binding::volume::Volume;

const PENDING: &str = "FileSystemResizePending";
const IN_PROGRESS: &str = "NodeResizeInProgress";
const FAILED: &str = "NodeResizeError";
const CONDITIONS: [&str; 4] = [PENDING, FAILED, "Resizing", "ControllerResizeError"];
const NOT_ON_NODES: &str = "volume.kubernetes.io/node-expansion-not-required";
/// Maximum length of a driver's error message in a PVC, in characters.
const MESSAGE_CHARS: usize = 1024;

/// The size in bytes that a node must expand the volume to, or 0. For a shared volume, the remaining nodes expand it
/// after the first one.
pub(super) fn size_on_nodes(claim: &PersistentVolumeClaim, volume: &Volume) -> i64 {
    let size = if claim.awaits_node_expansion() {
        volume.size()
    } else if claim.is_for_many_nodes() && !claim.meta().annotations.contains_key(NOT_ON_NODES) {
        claim.status.as_ref().and_then(|status| status.capacity.get(STORAGE)?.parse().ok())
    } else {
        None
    };
    size.map_or(0, Quantity::value_ceil)
}

/// Whether the user has changed the size since the resizer started. The volume's own size may be rounded up.
fn has_new_request(claim: &PersistentVolumeClaim) -> bool {
    let bytes = |text: &str| text.parse().ok().map(Quantity::value_ceil);
    let begun = claim.status.as_ref().and_then(|status| status.allocated_resources.get(STORAGE));
    begun.is_some_and(|begun| bytes(begun) != claims::size(claim).and_then(bytes))
}

/// The PVC after a node's report. `None` if the report changes nothing, or is about an earlier size.
#[must_use]
pub fn record(
    claim: &PersistentVolumeClaim,
    volume: &Volume,
    report: &ExpansionReport,
    now: Time,
) -> Option<PersistentVolumeClaim> {
    let size = volume.size().filter(|size| claim.awaits_node_expansion() && size.value_ceil() == report.size_bytes)?;
    let mut next = claim.clone();
    let status = next.status.get_or_insert_default();
    if report.error.is_empty() {
        status.capacity.insert(STORAGE.to_owned(), size.to_string());
        status.allocated_resource_statuses.remove(STORAGE);
        status.conditions.retain(|condition| !CONDITIONS.contains(&condition.r#type.as_str()));
        return Some(next);
    }

    // The resizer acts on a changed request only once the current size has been abandoned.
    let has_failed_before = status.conditions.iter().any(|condition| condition.r#type == FAILED);
    let is_given_up = report.is_infeasible || (has_failed_before && has_new_request(claim));
    let state = if is_given_up { "NodeResizeInfeasible" } else { IN_PROGRESS };
    let before = status.allocated_resource_statuses.insert(STORAGE.to_owned(), state.to_owned());
    if has_failed_before && before.as_deref() == Some(state) {
        // A node retries after every PVC update, and a driver's error message may differ each time.
        return None;
    }

    status.conditions.retain(|condition| condition.r#type != FAILED);
    status.conditions.push(PersistentVolumeClaimCondition {
        r#type: FAILED.to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(now),
        message: report.error.chars().take(MESSAGE_CHARS).collect(),
        ..PersistentVolumeClaimCondition::default()
    });
    Some(next)
}
