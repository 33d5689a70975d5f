//! Prints the records of the datastore's write-ahead log, for `minipod-store dump`. In the output, `epoch` is the
//! number of times that the member has started.

use super::error::AdminError;
use crate::disk::RealDisk;
use crate::replica::wal_dir;
use crate::wal::{self, DumpedRecord};
use raft::eraftpb::EntryType;
use std::fmt::Write as _;
use std::path::Path;

/// Calls `show` with one line per log record, and a final line with the cluster and member ids.
///
/// # Errors
/// When the directory has no log, or the log is corrupt. In the second case, `show` has already received the records
/// before the damage.
pub fn dump(data_dir: &Path, show: &mut dyn FnMut(&str)) -> Result<(), AdminError> {
    let dir = wal_dir(data_dir);
    if !dir.is_dir() {
        return Err(AdminError::Empty { dir: data_dir.to_owned() });
    }
    let identity = wal::dump(&RealDisk, &dir, &mut |dumped| show(&line(&dumped)))?;
    if let Some(identity) = identity {
        show(&format!("cluster {:x} member {:x}", identity.cluster_id, identity.member_id));
    }
    Ok(())
}

fn line(dumped: &DumpedRecord) -> String {
    let record = &dumped.record;
    let hard = &record.state.hard;
    let mut line = format!(
        "{} record {} term {} vote {:x} commit {} epoch {}",
        dumped.segment, dumped.number, hard.term, hard.vote, hard.commit, record.state.epoch
    );
    for marker in &record.markers {
        let how = if marker.installed { "installed" } else { "written" };
        let _ = write!(line, " snapshot {how} at {} term {}", marker.index, marker.term);
    }

    if let (Some(first), Some(last)) = (record.entries.first(), record.entries.last()) {
        let bytes: usize = record.entries.iter().map(|entry| entry.data.len()).sum();
        let changes = record.entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal).count();
        let _ = write!(
            line,
            " entries {}..={} terms {}..={} bytes {bytes}",
            first.index, last.index, first.term, last.term
        );
        if changes > 0 {
            let _ = write!(line, " configuration changes {changes}");
        }
    }

    line
}
