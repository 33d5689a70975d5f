//! Expires what restores of single paths have replaced inside volumes, after the same time as a deleted volume.
//!
//! The remaining hours are outside the volume, which pods can write. They begin anew if their record is lost, or if the
//! volume moves to another node.

use std::collections::BTreeMap;
use std::path::Path;

use minipod_fs::{FileError, file_error, ignore_absence};
use minipod_proto::deleted_volumes::KEEP_HOURS;

use super::{RECORDS, write_file};
use crate::volumes::claims;
use crate::volumes::host_restore::expiry;

/// The remaining hours, by the name of the directory with the replaced content.
type RemainingHours = BTreeMap<String, u32>;

/// Subtracts an hour from each retention, and deletes the content that has expired.
pub(super) fn count_down(claims: &Path) {
    for (id, dir) in claims::list(claims).map(|found| found.paths).unwrap_or_default() {
        let record = claims.join(RECORDS).join(format!("{id}.replaced"));

        if let Err(error) = count_down_in(Path::new(&dir), &record) {
            tracing::warn!(dir, error = crate::report::chain(&error), "the content that a restore has replaced stays");
        }
    }
}

fn count_down_in(dir: &Path, record: &Path) -> Result<(), FileError> {
    let names = expiry::list(dir)?;
    if names.is_empty() {
        return ignore_absence(std::fs::remove_file(record)).map_err(file_error("remove", record));
    }

    let stored = std::fs::read(record).unwrap_or_default();
    let earlier: RemainingHours = serde_json::from_slice(&stored).unwrap_or_default();
    let mut remaining = RemainingHours::new();
    for name in names {
        let hours = earlier.get(&name).map_or(KEEP_HOURS, |hours| hours.saturating_sub(1));
        remaining.insert(name, hours);
    }

    // A full disk must not prevent the deletion that frees it.
    let written = write_file(record, &serde_json::to_vec(&remaining).unwrap_or_default());
    for (name, _) in remaining.iter().filter(|(_, hours)| **hours == 0) {
        tracing::info!(dir = %dir.display(), name, "the content that a restore has replaced has expired");
        expiry::delete(dir, name)?;
    }

    written.map_err(file_error("write", record))
}
