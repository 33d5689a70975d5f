//! restic's pack file format: encrypted blobs, then an encrypted header that lists them, then the header length.

use std::{num::NonZeroU32, ops::Range};

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use super::id::Id;

/// The header's encryption overhead plus the length field.
const TRAILER_BYTES: u64 = 36;
/// Flags in the first byte of a header entry.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Data,
    Tree,
}

/// Identifies a blob. The hash alone is ambiguous, because a file may contain the JSON of a directory.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Key(pub Id, pub Kind);

/// The location of a blob in its pack.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Slot {
    pub id: Id,
    #[serde(rename = "type")]
    pub kind: Kind,
    pub offset: u32,
    pub length: u32,
    /// `None`: the blob is not compressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<NonZeroU32>,
}

impl Slot {
    pub(crate) fn key(&self) -> Key {
        Key(self.id, self.kind)
    }

    pub(crate) fn range(&self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.length as usize
    }
}

/// The size of a pack that contains exactly these blobs.
pub(crate) fn size(slots: &[Slot]) -> u64 {
    let with_entry = |slot: &Slot| u64::from(slot.length) + if slot.uncompressed_length.is_some() { 41 } else { 37 };
    slots.iter().map(with_entry).sum::<u64>() + TRAILER_BYTES
}

pub(crate) fn encode_header(slots: &[Slot]) -> Vec<u8> {
    let mut header = Vec::new();
    for slot in slots {
        let kind = if slot.kind == Kind::Tree { TREE } else { 0 };
        header.put_u8(kind | slot.uncompressed_length.map_or(0, |_| COMPRESSED));
        header.put_u32_le(slot.length);
        if let Some(length) = slot.uncompressed_length {
            header.put_u32_le(length.get());
        }
        header.put_slice(&slot.id.0);
    }

    header
}

pub(crate) fn sealed_header(pack: &[u8]) -> Option<&[u8]> {
    let (rest, length) = pack.split_last_chunk()?;
    Some(&rest[rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?..])
}

pub(crate) fn decode_header(mut header: &[u8]) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    let mut offset = 0u32;
    while let Ok(bits) = header.try_get_u8() {
        let kind = if bits & TREE == 0 { Kind::Data } else { Kind::Tree };
        let length = header.try_get_u32_le().ok()?;
        let uncompressed_length = match bits & !TREE {
            0 => None,
            COMPRESSED => Some(NonZeroU32::new(header.try_get_u32_le().ok()?)?),
            _ => return None,
        };

        let mut id = Id([0; 32]);
        header.try_copy_to_slice(&mut id.0).ok()?;
        slots.push(Slot { id, kind, offset, length, uncompressed_length });
        offset = offset.checked_add(length)?;
    }

    Some(slots)
}
