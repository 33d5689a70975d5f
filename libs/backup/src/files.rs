//! Reads and writes the encrypted, content-addressed files of a restic repository: packs, indexes, snapshots and locks.
//! A pack bundles many blobs (file chunks and directory listings). "Sealed" means encrypted.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    error::{Context, Error},
    format::{
        blob::{LEVEL, SealedBlob},
        cipher::Cipher,
        id::Id,
        pack::{self, Key, Slot},
    },
    index::PackListing,
    storage::{SharedStorage, Storage},
    task::Task,
};

pub(crate) const PACKS: &str = "data";
pub(crate) const INDEX: &str = "index";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const LOCKS: &str = "locks";

/// The first byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;
/// Smaller files are not worth compressing, because they occupy one disk block anyway.
const SMALL_JSON_BYTES: usize = 4000;
/// Three times the largest index file of restic.
const MAX_JSON_BYTES: u64 = 64 << 20;
/// The maximum compression ratio of an index file. A quarter of a real index is incompressible hashes. The limit keeps
/// a cluster node from exhausting memory with a few small files.
const MAX_INDEX_RATIO: u64 = 20;
/// The size of one ranged read. Packs written by restic can exceed the message limit of `storage::wire`.
const READ_BYTES: u64 = 32 << 20;
/// Hides S3 latency, since each snapshot takes one request.
const PARALLEL_READS: usize = 8;
/// Reads faster than this are not worth parallelizing.
const SLOW_READ: Duration = Duration::from_millis(5);
/// How many times a reader starts over when files vanish between listing and reading.
const ATTEMPTS: usize = 20;

#[derive(Clone)]
pub(crate) struct RepositoryFiles {
    pub storage: SharedStorage,
    pub cipher: Cipher,
    pub may_compress: bool,
    /// Whether writes may use the reserved disk space. Set for a prune, which deletes larger packs right after writing
    /// one.
    pub may_use_reserve: bool,
}

fn name(dir: &str, id: Id) -> String {
    if dir == PACKS { format!("{dir}/{id:.2}/{id}") } else { format!("{dir}/{id}") }
}

impl RepositoryFiles {
    /// The size of each file.
    pub(crate) fn list(&self, dir: &str) -> Result<BTreeMap<Id, u64>, Error> {
        let files = self.storage.list(dir).context(format_args!("list {dir}"))?;
        Ok(files.into_iter().filter_map(|(name, size)| Some((Id::parse(&name)?, size))).collect())
    }

    /// Returns `None` if the file is missing, and fewer bytes if it ends within the range.
    pub(crate) fn read(&self, dir: &str, id: Id, range: Range<u64>) -> Result<Option<Bytes>, Error> {
        let name = name(dir, id);
        let mut parts = Vec::new();
        for start in range.clone().step_by(READ_BYTES as usize) {
            let part = match self.storage.read(&name, Some(start..range.end.min(start + READ_BYTES))) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                read => read.context(format_args!("read {name}"))?,
            };
            let is_last = (part.len() as u64) < READ_BYTES;
            parts.push(part);
            if is_last {
                break;
            }
        }

        Ok(if parts.len() == 1 { parts.pop() } else { Some(parts.concat().into()) })
    }

    /// Reads a whole file and reports whether its hash matches. Reads it again on a mismatch, to distinguish stored
    /// damage from a transmission error.
    pub(crate) fn read_checked(&self, dir: &str, id: Id, size: u64) -> Result<Option<(Bytes, bool)>, Error> {
        let read = || Ok(self.read(dir, id, 0..size)?.map(|bytes| (bytes.clone(), Id::of(&bytes) == id)));
        match read() {
            Ok(Some((_, false))) => read(),
            other => other,
        }
    }

    /// Returns `None` if the content is damaged, or its JSON is longer than the limit.
    pub(crate) fn decode<T: DeserializeOwned>(&self, sealed: &[u8], limit_bytes: u64) -> Option<T> {
        let mut json = self.cipher.open(sealed)?;
        if let [COMPRESSED, compressed @ ..] = &json[..] {
            let mut plain = Vec::new();
            zstd::Decoder::with_buffer(compressed).ok()?.take(limit_bytes + 1).read_to_end(&mut plain).ok()?;
            json = plain;
        }
        (json.len() as u64 <= limit_bytes).then(|| serde_json::from_slice(&json).ok())?
    }

    pub(crate) fn decode_in<T: DeserializeOwned>(&self, dir: &str, sealed: &[u8]) -> Option<T> {
        let limit_bytes = if dir == INDEX { sealed.len() as u64 * MAX_INDEX_RATIO } else { u64::MAX };
        self.decode(sealed, limit_bytes.min(MAX_JSON_BYTES))
    }

    /// Returns `None` if the file is missing or damaged.
    pub(crate) fn read_json<T: DeserializeOwned>(&self, dir: &str, id: Id) -> Result<Option<T>, Error> {
        let read = self.read_checked(dir, id, MAX_JSON_BYTES)?;
        Ok(read.filter(|(_, is_whole)| *is_whole).and_then(|(sealed, _)| self.decode_in(dir, &sealed)))
    }

    /// Reads the files in a directory that pass a size filter. A damaged file maps to `None`.
    pub(crate) fn read_all<T: DeserializeOwned>(
        &self,
        dir: &'static str,
        is_wanted: fn(u64) -> bool,
    ) -> Result<BTreeMap<Id, Option<T>>, Error> {
        let mut all = BTreeMap::new();
        let mut is_slow = false;
        for _ in 0..ATTEMPTS {
            let mut listed = self.list(dir)?;
            listed.retain(|_, size| is_wanted(*size));
            all.retain(|id, _| listed.contains_key(id));
            let unread: Vec<_> = listed.iter().filter(|(id, _)| !all.contains_key(*id)).collect();
            for group in unread.chunks(PARALLEL_READS) {
                let began = Instant::now();
                let start = |&(&id, &size): &(&Id, &u64)| {
                    let files = self.clone();
                    Task::start(is_slow, move || files.read_checked(dir, id, size.min(MAX_JSON_BYTES)))
                };
                let reads = group.iter().map(start).collect::<Result<Vec<_>, _>>()?;
                is_slow |= began.elapsed() > SLOW_READ * PARALLEL_READS as u32;
                for ((id, _), read) in group.iter().zip(reads) {
                    if let Some((sealed, is_whole)) = read.wait()? {
                        all.insert(**id, self.decode_in(dir, &sealed).filter(|_| is_whole));
                    }
                }
            }

            if all.len() == listed.len() {
                return Ok(all);
            }
        }

        Err(Error::new(format!("read {dir}: its files keep vanishing")))
    }

    pub(crate) fn write(&self, dir: &str, parts: Vec<Bytes>) -> Result<Id, Error> {
        let id = Id::of_parts(&parts);
        let name = name(dir, id);
        let write = if self.may_use_reserve && dir == PACKS { Storage::write_with_reserve } else { Storage::write };
        write(&*self.storage, &name, parts).map(|()| id).context(format_args!("write {name}"))
    }

    pub(crate) fn write_json(&self, dir: &str, value: &impl Serialize) -> Result<Id, Error> {
        let mut content = serde_json::to_vec(value).context("encode a file")?;
        if self.may_compress && content.len() > SMALL_JSON_BYTES {
            content = zstd::bulk::compress(&content, LEVEL).context("compress a file")?;
            content.insert(0, COMPRESSED);
        }
        self.write(dir, vec![self.cipher.seal(&content).into()])
    }

    pub(crate) fn write_pack(&self, blobs: Vec<SealedBlob>) -> Result<PackListing, Error> {
        let mut slots = Vec::new();
        let mut parts = Vec::new();
        let mut offset = 0;
        for SealedBlob { key: Key(id, kind), bytes, uncompressed_length } in blobs {
            slots.push(Slot { id, kind, offset, length: bytes.len() as u32, uncompressed_length });
            offset += bytes.len() as u32;
            parts.push(bytes);
        }

        let mut header = self.cipher.seal(&pack::encode_header(&slots));
        header.extend((header.len() as u32).to_le_bytes());
        parts.push(header.into());
        Ok(PackListing::whole(self.write(PACKS, parts)?, slots))
    }

    pub(crate) fn remove(&self, dir: &str, id: Id) -> Result<(), Error> {
        let name = name(dir, id);
        self.storage.remove(&name).context(format_args!("remove {name}"))
    }
}
