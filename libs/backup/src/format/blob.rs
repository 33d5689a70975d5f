//! Compresses and encrypts ("seals") restic blobs, which are file chunks or directory listings.

use std::{
    io::{self, Read},
    num::NonZeroU32,
};

use bytes::Bytes;
use zstd::bulk::Compressor;

use super::{
    cipher::Cipher,
    id::{Hasher, Id},
    pack::{Key, Slot},
};

/// zstd's fastest regular level.
pub(crate) const LEVEL: i32 = 1;
/// The maximum size of a file chunk. Only directory blobs can be larger.
pub(crate) const MAX_CHUNK_BYTES: usize = 8 << 20;
/// Large enough for the JSON listing of a directory with three million entries.
pub(crate) const MAX_BLOB_BYTES: usize = 1 << 30;
/// Compression gains nothing below this size.
const TINY_BYTES: usize = 128;

/// The content of a blob.
pub(crate) enum BlobContent {
    Plain(Vec<u8>),
    /// A large directory stays compressed in memory. The number is its uncompressed length.
    Compressed(Vec<u8>, NonZeroU32),
}

/// An encrypted blob, as stored in a pack.
pub(crate) struct SealedBlob {
    pub key: Key,
    pub bytes: Bytes,
    pub uncompressed_length: Option<NonZeroU32>,
}

impl BlobContent {
    pub(crate) fn held_bytes(&self) -> usize {
        let (BlobContent::Plain(bytes) | BlobContent::Compressed(bytes, _)) = self;
        bytes.len()
    }

    /// Compresses the content if that makes it smaller.
    pub(crate) fn compress(self, compressor: &mut Compressor) -> io::Result<BlobContent> {
        if let BlobContent::Plain(plain) = &self
            && plain.len() >= TINY_BYTES
            && let Some(length) = NonZeroU32::new(plain.len() as u32)
            && let compressed = compressor.compress(plain)?
            && compressed.len() < plain.len()
        {
            return Ok(BlobContent::Compressed(compressed, length));
        }
        Ok(self)
    }

    pub(crate) fn seal(self, key: Key, cipher: &Cipher) -> SealedBlob {
        let (bytes, uncompressed_length) = match self {
            BlobContent::Plain(bytes) => (bytes, None),
            BlobContent::Compressed(bytes, length) => (bytes, Some(length)),
        };
        SealedBlob { key, bytes: cipher.seal(&bytes).into(), uncompressed_length }
    }

    /// Decrypts a blob. Returns `None` if it does not match its index entry `slot`: authentication alone proves only
    /// that it is some valid blob.
    pub(crate) fn open(sealed: &[u8], slot: &Slot, cipher: &Cipher) -> Option<BlobContent> {
        let bytes = cipher.open(sealed)?;
        let Some(length) = slot.uncompressed_length else {
            return (Id::of(&bytes) == slot.id).then_some(BlobContent::Plain(bytes));
        };

        let plain_bytes = length.get() as usize;
        if plain_bytes <= MAX_CHUNK_BYTES {
            let plain = zstd::bulk::decompress(&bytes, plain_bytes).ok()?;
            return (plain.len() == plain_bytes && Id::of(&plain) == slot.id).then_some(BlobContent::Plain(plain));
        }

        let mut hasher = Hasher::new();
        let mut plain = zstd::Decoder::with_buffer(&bytes[..]).ok()?.take(plain_bytes.min(MAX_BLOB_BYTES) as u64 + 1);
        let is_right = io::copy(&mut plain, &mut hasher).ok()? == plain_bytes as u64 && hasher.finish() == slot.id;
        is_right.then_some(BlobContent::Compressed(bytes, length))
    }
}
