//! Serializes the MVCC store to snapshot chunks, and restores it from them.
//!
//! A snapshot contains the leases (each with an *epoch*, a number that changes on every renewal), the etcd alarms such
//! as NOSPACE, and all versions of all keys in revision order. A restore rebuilds the key index from the versions. The
//! chunk types are, in order:
//!
//! ```text
//! first   magic "minipod-store-1\n", then applied, revision, compacted, last lease epoch (8 bytes each, big endian)
//! 'L'     leases: id, ttl, remaining, epoch (8 bytes each) …
//! 'A'     alarms: member (8 bytes), kind (4 bytes) …
//! 'V'     versions: main (8), sub (4), tombstone (1), length (4), encoded KeyValue …
//! 'E'     the end: how many versions there were (8)
//! ```

use super::{Log, Revision, Store, Version};
use crate::lease::Lease;
use bytes::Bytes;

/// The maximum length of a chunk in bytes. A chunk with a single large version may be longer.
pub const MAX_CHUNK_BYTES: usize = 1 << 20;

const MAGIC: &[u8] = b"minipod-store-1\n";
const LEASE_BYTES: usize = 32;

impl Store {
    /// Starts a snapshot of the current state. Chunks are encoded lazily.
    pub fn snapshot(&self) -> impl Iterator<Item = Bytes> + Send + 'static {
        let mut first = MAGIC.to_vec();
        first.extend(self.applied.to_be_bytes());
        first.extend(self.revision.to_be_bytes());
        first.extend(self.compacted.to_be_bytes());
        first.extend(self.leases.last_epoch().to_be_bytes());

        let mut head = vec![Bytes::from(first)];
        let leases = self.leases.iter();
        let leases: Vec<_> = leases.map(|(id, lease)| [id, lease.ttl, lease.remaining, lease.epoch as i64]).collect();
        for group in leases.chunks(MAX_CHUNK_BYTES / LEASE_BYTES - 1) {
            let numbers = group.iter().flatten().flat_map(|number| number.to_be_bytes());
            head.push(std::iter::once(b'L').chain(numbers).collect());
        }

        let alarms = self
            .alarms()
            .flat_map(|(member, kind)| member.to_be_bytes().into_iter().chain(kind.to_be_bytes()).collect::<Vec<u8>>());
        head.push(std::iter::once(b'A').chain(alarms).collect());
        head.into_iter().chain(Versions { log: self.log.clone(), next: Some(Revision { main: i64::MIN, sub: 0 }) })
    }
}

/// Yields the version chunks, followed by the end chunk.
struct Versions {
    log: Log,
    /// The first version of the next chunk.
    next: Option<Revision>,
}

impl Iterator for Versions {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let next = self.next.take()?;
        let mut chunk = Vec::with_capacity(MAX_CHUNK_BYTES);
        chunk.push(b'V');
        for version in self.log.from(next.main).skip_while(|version| version.at < next) {
            // 17 bytes precede each version: revision (`main`), order within the revision (`sub`), tombstone flag and
            // length.
            if chunk.len() > 1 && chunk.len() + version.encoded().len() + 17 > MAX_CHUNK_BYTES {
                self.next = Some(version.at);
                return Some(chunk.into());
            }

            chunk.extend(version.at.main.to_be_bytes());
            chunk.extend(version.at.sub.to_be_bytes());
            chunk.push(u8::from(version.is_tombstone));
            chunk.extend((version.encoded().len() as u32).to_be_bytes());
            chunk.extend_from_slice(version.encoded());
            self.next = Some(Revision { main: version.at.main, sub: version.at.sub + 1 });
        }

        if chunk.len() > 1 {
            return Some(chunk.into());
        }

        self.next = None;
        Some(std::iter::once(b'E').chain((self.log.len() as u64).to_be_bytes()).collect())
    }
}

/// Rebuilds a store from snapshot chunks.
#[derive(Debug, Default)]
pub struct Restore {
    store: Store,
    has_header: bool,
    ended: bool,
}

impl Restore {
    /// Adds the next chunk.
    ///
    /// # Errors
    /// When the chunk is invalid.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), String> {
        if self.ended {
            return Err("there is a chunk after the end".to_owned());
        }

        if !self.has_header {
            let rest = chunk
                .strip_prefix(MAGIC)
                .ok_or("it does not begin with \"minipod-store-1\": another format or version")?;
            let mut rest = Reader(rest);
            self.store.applied = rest.u64()?;
            self.store.revision = rest.u64()? as i64;
            self.store.compacted = rest.u64()? as i64;
            self.store.leases.set_last_epoch(rest.u64()?);
            self.has_header = true;
            return rest.end();
        }

        let (&kind, rest) = chunk.split_first().ok_or("it is empty")?;
        let mut rest = Reader(rest);
        match kind {
            b'L' => {
                while !rest.0.is_empty() {
                    let id = rest.u64()? as i64;
                    let ttl = rest.u64()? as i64;
                    let remaining = rest.u64()? as i64;
                    let lease = Lease { ttl, remaining, epoch: rest.u64()?, ..Lease::default() };
                    self.store.leases.restore(id, lease);
                }
            }
            b'A' => {
                while !rest.0.is_empty() {
                    let member = rest.u64()?;
                    let kind = rest.u32()? as i32;
                    self.store.set_alarm(member, kind, true);
                }
            }
            b'V' => {
                while !rest.0.is_empty() {
                    self.add_version(&mut rest)?;
                }
            }
            b'E' => {
                let expected = rest.u64()?;
                let actual = self.store.log.len() as u64;
                if expected != actual {
                    return Err(format!("it ends after {actual} versions where {expected} were written"));
                }
                self.ended = true;
            }
            other => return Err(format!("it is of unknown kind {other:#04x}")),
        }

        rest.end()
    }

    fn add_version(&mut self, rest: &mut Reader<'_>) -> Result<(), String> {
        let at = Revision { main: rest.u64()? as i64, sub: rest.u32()? };
        let is_tombstone = rest.take(1)? == [1];
        let len = rest.u32()? as usize;
        let version = Version::from_parts(at, is_tombstone, rest.take(len)?)
            .ok_or_else(|| format!("the version at {at} is not a key of that revision"))?;
        if self.store.log.last().is_some_and(|last| last >= at) || at.main > self.store.revision {
            return Err(format!("the version at {at} is out of order"));
        }

        let copy = version.clone();
        self.store.append(version, &copy.kv());
        Ok(())
    }

    /// Returns the state after the last chunk.
    ///
    /// # Errors
    /// When the last chunk is missing.
    pub fn finish(self) -> Result<Store, String> {
        if self.ended { Ok(self.store) } else { Err("the end is missing: the snapshot was cut off".to_owned()) }
    }
}

/// Reads big-endian numbers and bytes.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], String> {
        let (head, tail) = self.0.split_at_checked(len).ok_or("it ends within an entry")?;
        self.0 = tail;
        Ok(head)
    }
    fn u64(&mut self) -> Result<u64, String> {
        Ok(self.take(8)?.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }
    fn u32(&mut self) -> Result<u32, String> {
        Ok(self.take(4)?.iter().fold(0, |value, byte| value << 8 | u32::from(*byte)))
    }
    fn end(&self) -> Result<(), String> {
        if self.0.is_empty() { Ok(()) } else { Err(format!("{} bytes are left over", self.0.len())) }
    }
}
