//! Lists the records of a write-ahead log, for troubleshooting. A *segment* is one file of the log.

use super::format::{Identity, Record};
use super::{WalError, recover, segment_name};
use crate::disk::{Disk, read_all};
use std::path::Path;

/// A record and its position.
#[derive(Debug)]
pub struct DumpedRecord {
    /// The segment's file name.
    pub segment: String,
    /// The record's zero-based index in its segment.
    pub number: usize,
    /// The record.
    pub record: Record,
}

/// Passes every record of the log in `dir` to `show`, and returns the log's cluster id and member id (`None` if there
/// is no log). Does not modify any file.
///
/// # Errors
/// When disk I/O fails or the log is corrupt. `show` has then received the records of the segments before the corrupt
/// one.
pub fn dump(disk: &dyn Disk, dir: &Path, show: &mut dyn FnMut(DumpedRecord)) -> Result<Option<Identity>, WalError> {
    for sequence in recover::segments(disk, dir)? {
        let segment = segment_name(sequence);
        let path = dir.join(&segment);
        let bytes = read_all(&*disk.open(&path)?, &path)?;
        for (number, record) in recover::scan_for_dump(&path, &bytes)?.into_iter().enumerate() {
            show(DumpedRecord { segment: segment.clone(), number, record });
        }
    }
    recover::identity(disk, dir)
}
