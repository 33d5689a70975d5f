//! The *end mark*: a small file that says how far the log is durable. Without it, an emptied, truncated or deleted last
//! segment would look like a write that a crash has interrupted, and the datastore would silently go back in time.
//!
//! ```text
//! end   the last segment's header (64 bytes) · offset:u64 · crc:u32
//! ```
//!
//! The mark is overwritten after each record's sync, and is itself synced only after a start and for a new segment. So
//! it may lag behind the log, but is never ahead of it. That also holds after a release without the mark has extended
//! the log.

use super::format::Header;
use crate::disk::{Disk, DiskError, DiskFile, read_all};
use std::path::Path;

/// The file's name. It is in the log's directory, so that the two are moved together.
pub const END_MARK_FILE: &str = "end";
const LEN: u64 = 76;

/// The log is durable up to `offset` in the segment with this header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EndMark {
    pub header: Header,
    pub offset: u64,
}

impl EndMark {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [&self.header.encode()[..], &self.offset.to_le_bytes()].concat();
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk()?;
        if crc32fast::hash(content) != u32::from_le_bytes(*crc) {
            return None;
        }

        let (header, offset) = content.split_last_chunk()?;
        Some(Self { header: Header::decode(header).ok()?, offset: u64::from_le_bytes(*offset) })
    }

    /// Reads the mark of the log in `dir`. A damaged mark says nothing about the log, so it counts as missing.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let path = dir.join(END_MARK_FILE);
        let file = disk.open_to_read(&path).ok()?;

        Self::decode(&read_all(&*file, &path).ok()?)
    }

    /// Whether the mark proves that a log has lost records, if its last segment has `header` and ends at `offset`.
    pub fn is_beyond(&self, header: &Header, offset: u64) -> bool {
        let is_in_later_segment = self.header.identity == header.identity && self.header.sequence > header.sequence;

        is_in_later_segment || (self.header == *header && self.offset > offset)
    }
}

/// Opens the mark's file for writing, and creates it if it is missing, unreadable or of the wrong length. Returns
/// `None` if the disk is too full for that: the log must then still work.
pub(super) fn open_for_writing(disk: &dyn Disk, dir: &Path) -> Result<Option<Box<dyn DiskFile>>, DiskError> {
    let path = dir.join(END_MARK_FILE);
    if let Ok(file) = disk.open(&path)
        && read_all(&*file, &path).is_ok_and(|bytes| bytes.len() as u64 == LEN)
    {
        return Ok(Some(file));
    }

    match disk.create(&path, LEN) {
        Ok(file) => disk.sync_dir(dir).map(|()| Some(file)),
        Err(error) if error.is_full() => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::Identity;

    const HEADER: Header = Header { identity: Identity { cluster_id: 1, member_id: 2 }, sequence: 3, nonce: 4 };
    const MARK: EndMark = EndMark { header: HEADER, offset: 1_024 };

    #[test]
    fn every_flipped_bit_and_every_truncation_is_detected() {
        let good = MARK.encode();
        assert_eq!((good.len() as u64, EndMark::decode(&good)), (LEN, Some(MARK)));

        for bit in 0..good.len() * 8 {
            let mut flipped = good.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(EndMark::decode(&flipped), None, "bit {bit}");
            assert_eq!(EndMark::decode(&good[..bit / 8]), None, "{} bytes", bit / 8);
        }
    }

    #[test]
    fn a_mark_proves_a_loss_only_in_its_own_log() {
        let other_member = Identity { member_id: 9, ..HEADER.identity };

        for (header, offset, expected) in [
            (HEADER, 1_008, true),
            (HEADER, 1_024, false),
            (HEADER, 2_048, false),
            (Header { sequence: 2, ..HEADER }, 2_048, true),
            (Header { sequence: 4, ..HEADER }, 512, false),
            (Header { nonce: 5, ..HEADER }, 512, false),
            (Header { identity: other_member, sequence: 1, ..HEADER }, 512, false),
        ] {
            assert_eq!(MARK.is_beyond(&header, offset), expected, "{header:?} {offset}");
        }
    }
}
