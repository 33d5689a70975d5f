//! The results of a destination's daily care.

use minipod_proto::data_kinds::BackupDestination;
use minipod_proto::v1::{PersistentVolumeClaim, Time};

use super::{DAY_SECONDS, is_in_future};
use crate::view::age;
use crate::view::backups::scope_option;

/// The care of a large destination may take a day.
const OVERDUE_SECONDS: i64 = 3 * DAY_SECONDS;

pub(super) fn problems(destination: &BackupDestination, claims: &[&PersistentVolumeClaim], now: Time) -> Vec<String> {
    let (name, care) = (&destination.metadata.name, destination.care());
    let mut found = Vec::new();
    for (namespace, damage) in &care.damage {
        found.push(format!("{damage}. For details: minictl backup list --from {name} {}", scope_option(namespace)));
    }
    if !care.problem.is_empty() {
        found.push(format!("the daily check and prune has failed: {}", care.problem));
    }
    // A destination without backups gets no care.
    let is_used = || claims.iter().filter_map(|claim| claim.data().backup).any(|backup| backup.destination == *name);
    match care.cared_at.or_else(|| destination.metadata.creation_timestamp.filter(|_| is_used())) {
        Some(time) if is_in_future(time, now) => {
            found.push(format!("the daily check and prune counts from {time}, in the future: check the clocks"));
        }
        Some(time) if now.seconds.saturating_sub(time.seconds) > OVERDUE_SECONDS => {
            found.push(format!("the daily check and prune has not run for {}", age::since(Some(time), now)));
        }
        _ => {}
    }
    found
}
