//! Lists the records of a write-ahead log, for troubleshooting. A *segment* is one file of the log.

use super::format::{Identity, Record};
use super::scan::{Piece, scan};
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
/// When disk I/O fails or the log is corrupt. `show` has then received the records before the damage.
pub fn dump(disk: &dyn Disk, dir: &Path, show: &mut dyn FnMut(DumpedRecord)) -> Result<Option<Identity>, WalError> {
    for sequence in recover::segments(disk, dir)? {
        let segment = segment_name(sequence);
        let path = dir.join(&segment);
        let bytes = read_all(&*disk.open_to_read(&path)?, &path)?;
        let pieces = scan(&path, &bytes, true)?.map(|scanned| scanned.pieces).unwrap_or_default();

        for (number, piece) in pieces.into_iter().enumerate() {
            match piece {
                Piece::Record(record, _) => show(DumpedRecord { segment: segment.clone(), number, record }),
                Piece::Damage(damage) => return Err(damage),
            }
        }
    }

    recover::identity(disk, dir)
}
