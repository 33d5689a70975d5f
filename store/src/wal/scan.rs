//! Splits the bytes of one log segment into its records and the damaged ranges between them. No I/O.

use super::WalError;
use super::format::{self, FIRST_RECORD, Header, HeaderError, Record, VERSION};
use std::ops::Range;
use std::path::Path;

/// A part of a segment.
pub(super) enum Piece {
    /// A record, with its offsets in the segment.
    Record(Record, Range<u64>),
    /// Bytes that may have held any number of records.
    Damage(WalError),
}

/// The content of a segment.
pub(super) struct ScannedSegment {
    pub header: Header,
    pub pieces: Vec<Piece>,
    /// The offset after the last valid record.
    pub end: u64,
    /// Whether non-zero bytes follow the last valid record.
    pub torn: bool,
    pub len: u64,
}

/// Reads a segment; `None` if a crash may have interrupted its creation. `is_last` says whether this is the log's last
/// segment. In any other segment, a torn record is damage.
///
/// # Errors
/// When the header is damaged or has an unsupported format version.
pub(super) fn scan(path: &Path, bytes: &[u8], is_last: bool) -> Result<Option<ScannedSegment>, WalError> {
    let damaged = |offset, what: String| WalError::Damaged { file: path.to_owned(), offset, what };
    let header = match Header::decode(bytes) {
        Ok(header) => header,
        Err(HeaderError::Version(found)) => {
            return Err(WalError::Version { file: path.to_owned(), found, known: VERSION });
        }
        Err(HeaderError::Damaged) if is_last && is_zero_from(bytes, FIRST_RECORD) => return Ok(None),
        Err(HeaderError::Damaged) => return Err(damaged(0, "the header's checksum is wrong".to_owned())),
    };

    let mut pieces = Vec::new();
    let mut end = FIRST_RECORD;
    let torn = loop {
        if let Some((payload, next)) = format::record_at(bytes, header.nonce, end) {
            let record = format::decode_record(payload)
                .ok_or_else(|| damaged(end, "a record with a right checksum has a wrong form".to_owned()))?;
            pieces.push(Piece::Record(record, end..next));
            end = next;
        } else if is_zero_from(bytes, end) {
            break false;
        } else if let Some(next) = format::next_valid_record(bytes, header.nonce, end) {
            let what = format!("a record's checksum is wrong, and a valid record follows at {next}");
            pieces.push(Piece::Damage(damaged(end, what)));
            end = next;
        } else {
            break true;
        }
    };

    if torn && !is_last {
        let what = "a record's checksum is wrong, and the log goes on in another file".to_owned();
        pieces.push(Piece::Damage(damaged(end, what)));
    }

    Ok(Some(ScannedSegment { header, pieces, end, torn, len: bytes.len() as u64 }))
}

/// Whether only zeros follow from `start` on. Most of a segment can be unused, so this compares whole pages.
pub(super) fn is_zero_from(bytes: &[u8], start: u64) -> bool {
    static PAGE: [u8; 4096] = [0; 4096];

    let rest = usize::try_from(start).ok().and_then(|start| bytes.get(start..)).unwrap_or_default();
    rest.chunks(PAGE.len()).all(|chunk| PAGE.starts_with(chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_byte_among_zeros_is_found_in_whole_and_partial_pages() {
        for at in [0, 4095, 4096, 9999] {
            let mut bytes = vec![0; 10_000];
            bytes[usize::try_from(at).unwrap()] = 1;
            assert_eq!([0, at, at + 1, 10_001].map(|start| is_zero_from(&bytes, start)), [false, false, true, true]);
        }
    }
}
