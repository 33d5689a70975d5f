//! The on-disk format of the datastore's write-ahead log. No I/O. A *segment* is one file of the log. A *record* is one
//! write to it, with Raft's state and any number of Raft entries. A *marker* records that a snapshot is durable. The
//! *epoch* counts how many times the member has started.
//!
//! ```text
//! segment  header (64 bytes, alone in the first 512) · records from byte 512 · zeros
//! header   "MPODWAL\n" version:u32 zero:u32 cluster:u64 member:u64 sequence:u64 nonce:u64 zero:u64 zero:u32 crc:u32
//! record   "REC\x01" length:u32 crc:u32 zero:u32 payload, then zeros up to a multiple of 16
//! payload  term:u64 vote:u64 commit:u64 epoch:u64 markers:u32 entries:u32 marker* entry*
//! marker   index:u64 term:u64 installed:u8
//! entry    type:u8 term:u64 index:u64 context_len:u32 data_len:u32 context data
//! ```
//!
//! All numbers are little endian. A record's CRC covers the segment's nonce, the record's offset, its length and its
//! payload. So a record is valid only at its own position, and recovery cannot mistake the bytes of a stored value for
//! a record.

use raft::eraftpb::{Entry, HardState};
use std::io::{self, Read};
use std::ops::Range;

/// The format version that this code writes and reads.
pub const VERSION: u32 = 1;
/// Offset of the first record. The header has a sector to itself, which no later write touches.
pub const FIRST_RECORD: u64 = 512;
/// Every record begins at a multiple of this.
pub const ALIGNMENT: u64 = 16;
/// Size of a record's header, in bytes.
pub const RECORD_HEADER: usize = 16;
/// Used bytes of a segment's header.
const HEADER: usize = 64;
const HEADER_MAGIC: [u8; 8] = *b"MPODWAL\n";
const RECORD_MAGIC: [u8; 4] = *b"REC\x01";

/// The cluster and the member that a directory belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: u64,
    /// The member.
    pub member_id: u64,
}

/// The first bytes of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The cluster and member that the log belongs to.
    pub identity: Identity,
    /// The segment's sequence number, starting at 1.
    pub sequence: u64,
    /// Part of all checksums of this segment, so that the records of another segment are invalid here.
    pub nonce: u64,
}

/// Why a header is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeaderError {
    /// The header is corrupt, or the file is not a segment.
    Damaged,
    /// The header is intact, but this binary does not know the format version.
    Version(u32),
}

/// The state that every record repeats, so that the last record alone is enough to restore it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    /// Raft's term, vote and commit index.
    pub hard: HardState,
    /// This member's start count, which is part of its proposal ids.
    pub epoch: u64,
}

/// Records in the log that a snapshot is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotMarker {
    /// The index of the last entry that the snapshot includes.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// Whether the snapshot came from the leader. If so, it invalidates the log before it.
    pub installed: bool,
}

/// A decoded record.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Record {
    /// The state after this record.
    pub state: State,
    /// The snapshots that are newly durable.
    pub markers: Vec<SnapshotMarker>,
    /// The entries that the record appends to the log.
    pub entries: Vec<Entry>,
}

impl Header {
    /// The header's bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        bytes[..8].copy_from_slice(&HEADER_MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.identity.cluster_id.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.identity.member_id.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.nonce.to_le_bytes());

        let crc = crc32fast::hash(&bytes[..HEADER - 4]);
        bytes[HEADER - 4..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Reads the header at the beginning of a segment.
    ///
    /// # Errors
    /// When the header is corrupt or has an unknown format version.
    pub fn decode(segment: &[u8]) -> Result<Self, HeaderError> {
        let bytes = segment.get(..HEADER).ok_or(HeaderError::Damaged)?;
        let mut fields = Fields(bytes);
        let magic = fields.take(8);
        let version = fields.u32();
        let (_, cluster, member) = (fields.u32(), fields.u64(), fields.u64());
        let sequence = fields.u64();
        let nonce = fields.u64();
        let _ = (fields.u64(), fields.u32());
        let crc = fields.u32();
        if magic != Some(&HEADER_MAGIC[..]) || crc != Some(crc32fast::hash(&bytes[..HEADER - 4])) {
            return Err(HeaderError::Damaged);
        }

        match (version, cluster, member, sequence, nonce) {
            (Some(VERSION), Some(cluster_id), Some(member_id), Some(sequence), Some(nonce)) => {
                Ok(Self { identity: Identity { cluster_id, member_id }, sequence, nonce })
            }
            (Some(version), ..) => Err(HeaderError::Version(version)),
            _ => Err(HeaderError::Damaged),
        }
    }
}

/// The on-disk length of a record with these markers and entries, in bytes.
#[must_use]
pub fn record_len(markers: usize, entries: &[Entry]) -> u64 {
    // The fixed fields take 25 bytes in an entry, 40 in a payload and 17 in a marker.
    let entries: usize = entries.iter().map(|entry| 25 + entry.context.len() + entry.data.len()).sum();
    aligned((RECORD_HEADER + 40 + markers * 17 + entries) as u64)
}

/// Rounds `len` up to a multiple of [`ALIGNMENT`].
#[must_use]
pub const fn aligned(len: u64) -> u64 {
    len.next_multiple_of(ALIGNMENT)
}

/// Encodes a record that will be written at `offset` in the segment that has `nonce`. Replaces the content of `out`.
pub fn encode_record(
    out: &mut Vec<u8>,
    nonce: u64,
    offset: u64,
    state: &State,
    content: (&[SnapshotMarker], &[Entry]),
) {
    let (markers, entries) = content;
    out.clear();
    out.extend_from_slice(&[0; RECORD_HEADER]);
    for number in [state.hard.term, state.hard.vote, state.hard.commit, state.epoch] {
        out.extend_from_slice(&number.to_le_bytes());
    }

    out.extend_from_slice(&len_u32(markers.len()).to_le_bytes());
    out.extend_from_slice(&len_u32(entries.len()).to_le_bytes());
    for marker in markers {
        out.extend_from_slice(&marker.index.to_le_bytes());
        out.extend_from_slice(&marker.term.to_le_bytes());
        out.push(u8::from(marker.installed));
    }

    for entry in entries {
        out.push(u8::try_from(entry.entry_type).unwrap_or(u8::MAX));
        out.extend_from_slice(&entry.term.to_le_bytes());
        out.extend_from_slice(&entry.index.to_le_bytes());
        out.extend_from_slice(&len_u32(entry.context.len()).to_le_bytes());
        out.extend_from_slice(&len_u32(entry.data.len()).to_le_bytes());
        out.extend_from_slice(&entry.context);
        out.extend_from_slice(&entry.data);
    }

    let length = len_u32(out.len() - RECORD_HEADER);
    let crc = record_crc(nonce, offset, length, &out[RECORD_HEADER..]);
    out[..4].copy_from_slice(&RECORD_MAGIC);
    out[4..8].copy_from_slice(&length.to_le_bytes());
    out[8..12].copy_from_slice(&crc.to_le_bytes());
    out.resize(usize::try_from(aligned(out.len() as u64)).unwrap_or(usize::MAX), 0);
}

/// No length reaches 4 GiB, because the replica limits the size of the entries that it writes at once.
fn len_u32(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

fn record_crc(nonce: u64, offset: u64, length: u32, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&nonce.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.update(&length.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

/// The payload of the record at `offset`, and the offset after the record; `None` if there is no valid record.
#[must_use]
pub fn record_at(segment: &[u8], nonce: u64, offset: u64) -> Option<(&[u8], u64)> {
    first_record(segment.get(usize::try_from(offset).ok()?..)?, nonce, offset)
}

/// Like [`record_at`], for `bytes` that begin at `offset`.
pub(super) fn first_record(bytes: &[u8], nonce: u64, offset: u64) -> Option<(&[u8], u64)> {
    let (length, crc) = record_header(bytes)?;
    let payload = bytes.get(RECORD_HEADER..)?.get(..usize::try_from(length).ok()?)?;

    (record_crc(nonce, offset, length, payload) == crc)
        .then(|| (payload, offset + aligned((RECORD_HEADER + payload.len()) as u64)))
}

/// The length and the CRC in a record's header.
fn record_header(bytes: &[u8]) -> Option<(u32, u32)> {
    let mut fields = Fields(bytes);
    if fields.take(4)? != RECORD_MAGIC {
        return None;
    }

    Some((fields.u32()?, fields.u32()?))
}

/// Reads the first record of the part `range` of a segment into `buffer`, and returns the offset after it; `None` if
/// there is no valid record.
///
/// # Errors
/// When `source` cannot be read.
pub fn read_record(
    source: &mut impl Read,
    nonce: u64,
    range: Range<u64>,
    buffer: &mut Vec<u8>,
) -> io::Result<Option<u64>> {
    buffer.clear();
    source.by_ref().take(RECORD_HEADER as u64).read_to_end(buffer)?;
    let Some((length, _)) = record_header(buffer) else { return Ok(None) };

    let padded = aligned(length.into());
    if range.start + padded > range.end {
        return Ok(None);
    }

    source.by_ref().take(padded).read_to_end(buffer)?;
    Ok(first_record(buffer, nonce, range.start).map(|(_, next)| next))
}

/// The offset of the first valid record after `offset`.
#[must_use]
pub fn next_valid_record(segment: &[u8], nonce: u64, offset: u64) -> Option<u64> {
    let end = segment.len() as u64;
    let mut candidate = offset + ALIGNMENT;
    while candidate < end {
        if record_at(segment, nonce, candidate).is_some() {
            return Some(candidate);
        }
        candidate += ALIGNMENT;
    }
    None
}

/// Decodes a payload whose checksum was valid; `None` if it still does not follow the format.
#[must_use]
pub fn decode_record(payload: &[u8]) -> Option<Record> {
    let mut fields = Fields(payload);
    let term = fields.u64()?;
    let vote = fields.u64()?;
    let commit = fields.u64()?;
    let epoch = fields.u64()?;
    let markers = fields.u32()?;
    let entries = fields.u32()?;
    let mut record = Record { state: State { hard: HardState { term, vote, commit }, epoch }, ..Record::default() };
    for _ in 0..markers {
        let index = fields.u64()?;
        let term = fields.u64()?;
        record.markers.push(SnapshotMarker { index, term, installed: fields.u8()? != 0 });
    }

    for _ in 0..entries {
        let entry_type = i32::from(fields.u8()?);
        let term = fields.u64()?;
        let index = fields.u64()?;
        let context_len = fields.u32()?;
        let data_len = fields.u32()?;
        let context = fields.take(usize::try_from(context_len).ok()?)?.to_vec();
        let data = fields.take(usize::try_from(data_len).ok()?)?.to_vec();
        record.entries.push(Entry { entry_type, term, index, data, context, ..Entry::default() });
    }

    fields.0.is_empty().then_some(record)
}

/// Reads fields from the front of a slice.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (field, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(field)
    }

    fn u8(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.take(4)?.try_into().ok()?))
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Record {
        Record {
            state: State { hard: HardState { term: 7, vote: 2, commit: 40 }, epoch: 3 },
            markers: vec![SnapshotMarker { index: 40, term: 6, installed: true }],
            entries: vec![
                Entry { term: 7, index: 41, data: vec![1; 100], context: vec![2; 33], ..Entry::default() },
                Entry { entry_type: 2, term: 7, index: 42, ..Entry::default() },
            ],
        }
    }

    fn encoded(record: &Record, nonce: u64, offset: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_record(&mut bytes, nonce, offset, &record.state, (&record.markers, &record.entries));
        bytes
    }

    #[test]
    fn a_record_is_valid_only_at_its_own_offset() {
        let record = sample();
        let bytes = encoded(&record, 99, 512);
        assert_eq!(bytes.len() as u64, record_len(record.markers.len(), &record.entries));

        let mut segment = vec![0; 512];
        segment.extend_from_slice(&bytes);
        let (payload, next) = record_at(&segment, 99, 512).expect("valid at its place");
        assert_eq!(next, segment.len() as u64);
        assert_eq!(decode_record(payload), Some(record));
        assert!(record_at(&segment, 98, 512).is_none(), "another segment's nonce");

        let mut moved = vec![0; 528];
        moved.extend_from_slice(&bytes);
        assert!(record_at(&moved, 99, 528).is_none(), "another offset");
        assert_eq!(next_valid_record(&segment, 99, 0), Some(512));
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let record = Record {
            entries: vec![Entry { term: 1, index: 2, data: b"x".to_vec(), ..Entry::default() }],
            ..Record::default()
        };
        let bytes = encoded(&record, 5, 0);

        // The last bytes are padding, and the four before the payload are unused.
        let meaningful = RECORD_HEADER + 40 + 25 + 1;
        for bit in 0..meaningful * 8 {
            if (12 * 8..16 * 8).contains(&bit) {
                continue;
            }
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(record_at(&damaged, 5, 0).is_none(), "bit {bit}");
        }
    }

    #[test]
    fn headers_are_checked() {
        let header = Header { identity: Identity { cluster_id: 1, member_id: 2 }, sequence: 3, nonce: 4 };
        let good = header.encode();
        assert_eq!(Header::decode(&good), Ok(header));
        assert_eq!(Header::decode(&good[..63]), Err(HeaderError::Damaged));

        for byte in 0..good.len() {
            let mut damaged = good;
            damaged[byte] ^= 1;
            assert_eq!(Header::decode(&damaged), Err(HeaderError::Damaged), "byte {byte}");
        }

        let mut newer = good;
        newer[8] = 9;
        let crc = crc32fast::hash(&newer[..60]);
        newer[60..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Header::decode(&newer), Err(HeaderError::Version(9)));
    }

    #[test]
    fn truncated_records_never_panic() {
        let bytes = encoded(&sample(), 5, 0);
        for len in 0..bytes.len() {
            let _ = record_at(&bytes[..len], 5, 0);
            let _ = decode_record(&bytes[..len]);
            let _ = Header::decode(&bytes[..len]);
        }
    }
}
