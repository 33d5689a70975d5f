//! Reads and writes etcd's snapshot file, a bbolt database. `etcdctl snapshot save` writes such a file, and this
//! datastore sends the same format.
//!
//! etcd can therefore be restored from this datastore's snapshots, and vice versa.
//!
//! A bbolt database consists of *buckets*, which are named B+ trees. Their *leaf* pages hold the entries, and their
//! *branch* pages point to other pages. The bucket `key` has one entry for each version of each key. A *tombstone* is
//! the version that records a key's removal.
//!
//! This code writes the file in one pass, in this order: two meta pages, an empty freelist, the leaves of the bucket
//! `key`, the branches above them, the small buckets, and the root, which lists the buckets. The format is that of
//! bbolt's `page.go`, `bucket.go` and `db.go`, and the buckets are those of etcd's `mvcc/kvstore.go` and
//! `lease/lessor.go`.

use super::{Log, Revision, Store, Version};
use crate::lease::Lease;
use crate::wire::{self, KeyValue};
use bytes::Bytes;
use minipod_component_base::hash::fnv1a;
use sha2::{Digest, Sha256};
use std::cell::Cell;

const PAGE: usize = 4_096;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
/// Marks a leaf element that contains a bucket.
const IS_BUCKET: u32 = 1;
/// The maximum depth of a tree. No real database is this deep, so a deeper tree is corrupt.
const MAX_DEPTH: usize = 32;
/// The file is sent in chunks. Leaves are added to a chunk until it reaches this many bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum length of a chunk. Each chunk is a message, and clients accept 4 MiB by default.
const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Encodes a page. A body that does not fit continues in the following pages, which bbolt calls overflow pages.
fn page(id: u64, flags: u16, count: usize, body: &[u8]) -> Vec<u8> {
    let pages = (HEADER_BYTES + body.len()).div_ceil(PAGE);
    let mut out = Vec::with_capacity(pages * PAGE);
    out.extend(id.to_le_bytes());
    out.extend(flags.to_le_bytes());
    out.extend((count as u16).to_le_bytes());
    out.extend((pages as u32 - 1).to_le_bytes());
    out.extend_from_slice(body);
    out.resize(pages * PAGE, 0);
    out
}

/// Encodes a leaf page. Each entry has flags, a key and a value.
fn leaf(id: u64, entries: &[(u32, Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut body = Vec::new();
    let mut data = Vec::new();
    for (index, (flags, key, value)) in entries.iter().enumerate() {
        let offset = (entries.len() - index) * ELEMENT_BYTES + data.len();
        for number in [*flags, offset as u32, key.len() as u32, value.len() as u32] {
            body.extend(number.to_le_bytes());
        }
        data.extend_from_slice(key);
        data.extend_from_slice(value);
    }

    body.append(&mut data);
    page(id, LEAF, entries.len(), &body)
}

fn meta(id: u64, root: u64, pages: u64, txid: u64) -> Vec<u8> {
    let mut body = Vec::new();
    for number in [MAGIC, VERSION, PAGE as u32, 0] {
        body.extend(number.to_le_bytes());
    }

    // Fields: root bucket page, root bucket sequence number, freelist page, file length in pages, transaction id.
    for number in [root, 0, 2, pages, txid] {
        body.extend(number.to_le_bytes());
    }

    let sum = meta_checksum(&body);
    body.extend(sum.to_le_bytes());
    page(id, META, 0, &body)
}

/// FNV-1a, the checksum of bbolt's meta pages.
fn meta_checksum(bytes: &[u8]) -> u64 {
    fnv1a(bytes.iter().copied())
}

/// The bbolt key under which etcd stores a version: the revision, `_`, the order within it, and `t` for a tombstone.
fn revision_key(at: Revision, is_tombstone: bool) -> Vec<u8> {
    let mut key = at.main.to_be_bytes().to_vec();
    key.push(b'_');
    key.extend(i64::from(at.sub).to_be_bytes());
    if is_tombstone {
        key.push(b't');
    }
    key
}

fn entry(version: &Version) -> (u32, Vec<u8>, Vec<u8>) {
    let key = revision_key(version.at, version.is_tombstone);
    let mut value = Vec::new();
    if version.is_tombstone {
        KeyValue { key: version.key(), ..KeyValue::default() }.encode(&mut value);
    } else {
        value.extend_from_slice(version.encoded());
    }
    (0, key, value)
}

fn entry_len(version: &Version) -> usize {
    let (key, value) = if version.is_tombstone {
        (18, 1 + wire::varint_len(version.key().len() as u64) + version.key().len())
    } else {
        (17, version.encoded().len())
    };
    ELEMENT_BYTES + key + value
}

/// One leaf of the bucket `key`.
struct Leaf {
    first: Revision,
    is_tombstone: bool,
    count: usize,
    page: u64,
}

/// A snapshot file in chunks.
pub struct Export {
    log: Log,
    leaves: std::vec::IntoIter<Leaf>,
    /// The pages before the leaves, until they are returned.
    head: Option<Vec<u8>>,
    /// The pages after the leaves, until they are returned.
    tail: Option<Vec<u8>>,
    /// Encoded bytes that the iterator has not returned yet.
    buffer: Bytes,
    bytes: u64,
}

impl Store {
    /// Collects the data for an etcd snapshot file of the current state. This is quick, so that the caller need not
    /// lock the store for long.
    pub fn prepare_export(&self) -> PendingExport {
        let leases = self.leases.iter().map(|(id, lease)| {
            let mut value = Vec::new();
            wire::put_int(&mut value, 1, id);
            wire::put_int(&mut value, 2, lease.ttl);
            wire::put_int(&mut value, 3, lease.remaining);
            (0, id.to_be_bytes().to_vec(), value)
        });

        let alarms = self.alarms().map(|(member, kind)| {
            let mut key = Vec::new();
            wire::put_int(&mut key, 1, member as i64);
            wire::put_int(&mut key, 2, kind.into());
            (0, key, Vec::new())
        });
        let (mut leases, mut alarms): (Vec<_>, Vec<_>) = (leases.collect(), alarms.collect());
        leases.sort();
        alarms.sort();
        PendingExport { log: self.log.clone(), leases, alarms, applied: self.applied, compacted: self.compacted }
    }

    /// An etcd snapshot file of the current state, in chunks.
    pub fn export(&self) -> Export {
        self.prepare_export().start()
    }
}

/// An etcd snapshot export whose page layout has not been computed yet.
pub struct PendingExport {
    log: Log,
    leases: Vec<(u32, Vec<u8>, Vec<u8>)>,
    alarms: Vec<(u32, Vec<u8>, Vec<u8>)>,
    applied: u64,
    compacted: i64,
}

impl PendingExport {
    /// Plans the page layout of the file. Chunks are encoded lazily.
    pub fn start(self) -> Export {
        let mut next_page = 3;
        let leaves = plan_leaves(&self.log, &mut next_page);
        let (tail, root) = self.tail(&leaves, &mut next_page);
        let mut head = [meta(0, root, next_page, 0), meta(1, root, next_page, 1)].concat();
        head.append(&mut page(2, FREELIST, 0, &[]));

        let bytes = next_page * PAGE as u64;
        let head = Some(head);
        let tail = Some(tail);
        let buffer = Bytes::new();
        Export { log: self.log, leaves: leaves.into_iter(), head, tail, buffer, bytes }
    }

    /// Encodes all pages after the leaves of the bucket `key`. Returns their bytes and the number of the root page.
    fn tail(&self, leaves: &[Leaf], next_page: &mut u64) -> (Vec<u8>, u64) {
        let mut tail = Vec::new();
        let mut nodes: Vec<(Vec<u8>, u64)> =
            leaves.iter().map(|leaf| (revision_key(leaf.first, leaf.is_tombstone), leaf.page)).collect();
        while nodes.len() > 1 {
            nodes = branches(&nodes, next_page, &mut tail);
        }

        let mut meta = vec![(0, b"consistent_index".to_vec(), self.applied.to_be_bytes().to_vec())];
        if self.compacted > 0 {
            let compacted = revision_key(Revision { main: self.compacted, sub: 0 }, false);
            meta.push((0, b"finishedCompactRev".to_vec(), compacted.clone()));
            meta.push((0, b"scheduledCompactRev".to_vec(), compacted));
        }

        let mut buckets = Vec::new();
        for (name, entries) in [
            ("alarm", self.alarms.clone()),
            ("auth", Vec::new()),
            ("authRoles", Vec::new()),
            ("authUsers", Vec::new()),
            ("cluster", Vec::new()),
            ("key", Vec::new()),
            ("lease", self.leases.clone()),
            ("members", Vec::new()),
            ("members_removed", Vec::new()),
            ("meta", meta),
        ] {
            let root = match (name, nodes.first()) {
                ("key", Some((_, root))) => Some(*root),
                _ => bucket(&entries, next_page, &mut tail),
            };
            let mut value = root.unwrap_or(0).to_le_bytes().to_vec();
            value.extend(0u64.to_le_bytes());
            if root.is_none() {
                // An empty bucket has no page. bbolt stores it inline, as the header of a leaf without elements.
                value.extend([0, 0, 0, 0, 0, 0, 0, 0, LEAF as u8, 0, 0, 0, 0, 0, 0, 0]);
            }
            buckets.push((IS_BUCKET, name.as_bytes().to_vec(), value));
        }

        let root = *next_page;
        let mut leaf = leaf(root, &buckets);
        *next_page += (leaf.len() / PAGE) as u64;
        tail.append(&mut leaf);
        (tail, root)
    }
}

/// Plans the leaves of the bucket `key`.
fn plan_leaves(log: &Log, next_page: &mut u64) -> Vec<Leaf> {
    let mut leaves: Vec<Leaf> = Vec::new();
    let mut len = 0;
    for version in log.from(i64::MIN) {
        let more = entry_len(&version);
        match leaves.last_mut() {
            Some(leaf) if len + more <= PAGE => {
                leaf.count += 1;
                len += more;
            }
            _ => {
                *next_page += len.div_ceil(PAGE) as u64;
                len = HEADER_BYTES + more;
                leaves.push(Leaf { first: version.at, is_tombstone: version.is_tombstone, count: 1, page: *next_page });
            }
        }
    }

    *next_page += len.div_ceil(PAGE) as u64;
    leaves
}

/// Writes one level of branch pages above `nodes`, and returns the new pages as nodes. A node is a page's first key and
/// its page number.
fn branches(nodes: &[(Vec<u8>, u64)], next_page: &mut u64, out: &mut Vec<u8>) -> Vec<(Vec<u8>, u64)> {
    // No key in a branch is longer than 18 bytes.
    let per_page = (PAGE - HEADER_BYTES) / (ELEMENT_BYTES + 18);
    let mut level = Vec::new();
    for chunk in nodes.chunks(per_page) {
        let mut body = Vec::new();
        let mut keys = Vec::new();
        for (index, (key, child)) in chunk.iter().enumerate() {
            let offset = (chunk.len() - index) * ELEMENT_BYTES + keys.len();
            body.extend((offset as u32).to_le_bytes());
            body.extend((key.len() as u32).to_le_bytes());
            body.extend(child.to_le_bytes());
            keys.extend_from_slice(key);
        }

        let count = chunk.len();
        body.append(&mut keys);
        out.append(&mut page(*next_page, BRANCH, count, &body));
        if let Some((key, _)) = chunk.first() {
            level.push((key.clone(), *next_page));
        }
        *next_page += 1;
    }

    level
}

/// Writes a small bucket and returns the number of its root page; `None` if the bucket is empty.
fn bucket(entries: &[(u32, Vec<u8>, Vec<u8>)], next_page: &mut u64, out: &mut Vec<u8>) -> Option<u64> {
    // A page has space for 64 entries, because each is short: an id and at most three numbers.
    let mut nodes = Vec::new();
    for chunk in entries.chunks(64) {
        let mut leaf = leaf(*next_page, chunk);
        nodes.push((chunk.first()?.1.clone(), *next_page));
        *next_page += (leaf.len() / PAGE) as u64;
        out.append(&mut leaf);
    }

    while nodes.len() > 1 {
        nodes = branches(&nodes, next_page, out);
    }
    nodes.first().map(|(_, root)| *root)
}

impl Export {
    /// The length of the file in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Encodes the next part of the file. A part can be longer than `MAX_CHUNK_BYTES`; the iterator then splits it.
    fn encode_next_part(&mut self) -> Option<Bytes> {
        if let Some(head) = self.head.take() {
            return Some(head.into());
        }

        let Some(first) = self.leaves.as_slice().first().map(|leaf| leaf.first) else {
            return self.tail.take().map(Bytes::from);
        };
        let mut versions = self.log.from(first.main).skip_while(|version| version.at < first);
        let mut chunk = Vec::new();

        while chunk.len() < CHUNK_BYTES
            && let Some(next) = self.leaves.next()
        {
            let entries: Vec<_> = versions.by_ref().take(next.count).map(|version| entry(&version)).collect();
            chunk.append(&mut leaf(next.page, &entries));
        }

        Some(chunk.into())
    }
}

impl Iterator for Export {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.buffer.is_empty() {
            self.buffer = self.encode_next_part()?;
        }
        Some(self.buffer.split_to(self.buffer.len().min(MAX_CHUNK_BYTES)))
    }
}

/// Why a file cannot be read as an etcd snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("etcd snapshot: {0}")]
pub struct ImportError(String);

fn invalid<T>(what: impl Into<String>) -> Result<T, ImportError> {
    Err(ImportError(what.into()))
}

struct File<'a> {
    bytes: &'a [u8],
    page: usize,
    /// The number of pages that may still be visited. A walk of a tree visits every page once, so more visits mean a
    /// cycle in a corrupt file.
    pages_left: Cell<usize>,
}

fn number<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N], ImportError> {
    let found = bytes.get(offset..).and_then(|rest| rest.first_chunk::<N>());
    found.copied().ok_or_else(|| ImportError(format!("a page ends at byte {offset} where {N} more are needed")))
}

fn u32_at(bytes: &[u8], offset: usize) -> Result<u32, ImportError> {
    number(bytes, offset).map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], offset: usize) -> Result<u64, ImportError> {
    number(bytes, offset).map(u64::from_le_bytes)
}

/// Checks a meta page. Returns its transaction id, the number of the root page, and the page size in bytes.
fn read_meta(page: &[u8]) -> Result<(u64, u64, usize), ImportError> {
    let body =
        page.get(HEADER_BYTES..HEADER_BYTES + 64).ok_or(ImportError("it is too short for a meta page".into()))?;
    if u32_at(body, 0)? != MAGIC || u32_at(body, 4)? != VERSION {
        return invalid("it does not begin as a bbolt database of version 2");
    }
    if meta_checksum(body.get(..56).unwrap_or_default()) != u64_at(body, 56)? {
        return invalid("the checksum of a meta page is wrong");
    }
    Ok((u64_at(body, 48)?, u64_at(body, 16)?, u32_at(body, 8)? as usize))
}

impl<'a> File<'a> {
    fn open(bytes: &'a [u8]) -> Result<(Self, u64), ImportError> {
        let first = read_meta(bytes);
        let size = first.as_ref().map_or(PAGE, |(_, _, size)| *size);
        let second = bytes.get(size..).map_or_else(|| invalid("it has one page"), read_meta);
        let (_, root, page) = match (first, second) {
            (Ok(a), Ok(b)) => a.max(b),
            (Ok(meta), Err(_)) | (Err(_), Ok(meta)) => meta,
            (Err(error), Err(_)) => return Err(error),
        };
        if !page.is_power_of_two() || !(512..=1 << 20).contains(&page) {
            return invalid(format!("its pages have {page} bytes"));
        }

        Ok((Self { bytes, page, pages_left: Cell::new(bytes.len() / page) }, root))
    }

    /// The offset of a page in the file.
    fn offset(&self, id: u64) -> u64 {
        id.saturating_mul(self.page as u64)
    }

    /// Calls `visit` with the key and the value of every entry in the tree at page `id`, in order.
    fn walk(
        &self,
        id: u64,
        depth: usize,
        visit: &mut dyn FnMut(&'a [u8], &'a [u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        match self.pages_left.get().checked_sub(1) {
            Some(left) => self.pages_left.set(left),
            None => return invalid("its pages form a ring"),
        }

        let start = usize::try_from(id).ok().and_then(|id| id.checked_mul(self.page));
        match start.and_then(|start| self.bytes.get(start..)) {
            Some(page) if depth < MAX_DEPTH => self.walk_page(page, id, depth, visit),
            Some(_) => invalid("its pages are nested too deep"),
            None => invalid(format!("page {id}, at offset {}, is missing: the file was cut off", self.offset(id))),
        }
    }

    fn walk_page(
        &self,
        page: &'a [u8],
        id: u64,
        depth: usize,
        visit: &mut dyn FnMut(&'a [u8], &'a [u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let flags = u16::from_le_bytes(number(page, 8)?);
        let count = u16::from_le_bytes(number(page, 10)?);
        for index in 0..usize::from(count) {
            let element_offset = HEADER_BYTES + index * ELEMENT_BYTES;
            let slice = |from: usize, len: usize| {
                let end = from.checked_add(len);
                let found = end.and_then(|end| page.get(from..end));
                found.ok_or_else(|| {
                    let offset = self.offset(id);
                    ImportError(format!("element {index} of page {id}, at offset {offset}, lies outside the file"))
                })
            };

            if flags & LEAF != 0 {
                let pos = u32_at(page, element_offset + 4)?;
                let key = u32_at(page, element_offset + 8)? as usize;
                let value = u32_at(page, element_offset + 12)?;
                let from = element_offset + pos as usize;
                visit(slice(from, key)?, slice(from.saturating_add(key), value as usize)?)?;
            } else if flags & BRANCH != 0 {
                self.walk(u64_at(page, element_offset + 8)?, depth + 1, visit)?;
            } else {
                return invalid(format!("page {id}, at offset {}, is neither leaf nor branch", self.offset(id)));
            }
        }

        Ok(())
    }

    /// Calls `visit` for every entry of a bucket. `value` is the bucket's entry in the root: the number of its root
    /// page, or 0 if its only leaf follows inline.
    fn bucket(
        &self,
        value: &'a [u8],
        visit: &mut dyn FnMut(&'a [u8], &'a [u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        match u64_at(value, 0)? {
            0 => self.walk_page(value.get(16..).unwrap_or_default(), 0, 0, visit),
            root => self.walk(root, 0, visit),
        }
    }
}

/// Whether an etcd snapshot file ends with the SHA-256 of the rest. The page size is a multiple of 512 bytes, so 32
/// extra bytes must be the digest. `etcdctl snapshot save` appends the digest; a copy of a database has none.
#[must_use]
pub const fn has_digest(file: &[u8]) -> bool {
    file.len() % 512 == 32
}

/// Reads an etcd snapshot file, with or without a trailing digest. The applied Raft index of the returned state is 0.
///
/// # Errors
/// When the file is not a valid snapshot.
pub fn import(file: &[u8]) -> Result<Store, ImportError> {
    let content = match file.split_last_chunk::<32>() {
        Some((content, digest)) if has_digest(file) => {
            if Sha256::digest(content).as_slice() != digest {
                return invalid(format!(
                    "the digest at offset {} does not fit the {0} bytes before it: they were damaged or the file was cut off",
                    content.len()
                ));
            }
            content
        }
        _ => file,
    };
    let (file, root) = File::open(content)?;
    let mut buckets = Vec::new();
    file.walk(root, 0, &mut |name, value| {
        buckets.push((name, value));
        Ok(())
    })?;

    let mut store = Store::default();
    let find = |wanted: &[u8]| buckets.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    if let Some(bucket) = find(b"meta") {
        file.bucket(bucket, &mut |key, value| {
            // If etcd was compacting when the snapshot was saved, some versions are already missing. So a scheduled
            // compaction counts as a finished one.
            if key == b"finishedCompactRev" || key == b"scheduledCompactRev" {
                store.compacted = store.compacted.max(i64::from_be_bytes(number(value, 0)?));
            }
            Ok(())
        })?;
    }

    if let Some(bucket) = find(b"lease") {
        file.bucket(bucket, &mut |_, value| {
            let (id, ttl, remaining) = wire::lease(value).map_err(|error| ImportError(error.to_string()))?;
            store.leases.insert(id, Lease { ttl, remaining, ..Lease::default() });
            Ok(())
        })?;
    }

    let Some(bucket) = find(b"key") else { return invalid("it has no bucket \"key\": it is not an etcd's") };
    file.bucket(bucket, &mut |key, value| import_version(&mut store, key, value))?;

    // If all versions of the last revisions were compacted, only the compacted revision shows which revision etcd had
    // reached.
    store.revision = store.revision.max(store.compacted);
    Ok(store)
}

fn import_version(store: &mut Store, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
    let main = i64::from_be_bytes(number(key, 0)?);
    let sub = i64::from_be_bytes(number(key, 9)?);
    let is_tombstone = key.get(17) == Some(&b't');
    let at = Revision { main, sub: u32::try_from(sub).unwrap_or(u32::MAX) };
    let kv = KeyValue::decode(value).map_err(|error| ImportError(format!("the version at {main}.{sub}: {error}")))?;
    if main < 1 || kv.key.is_empty() || store.log.last().is_some_and(|last| last >= at) {
        return invalid(format!("the version at {main}.{sub} has no key or is out of order"));
    }

    // etcd's tombstones have no revision in their value.
    let kv = KeyValue { mod_revision: main, ..kv };
    let version = Version::new(at, is_tombstone, &kv, &mut store.scratch);
    store.append(version, &kv);
    store.revision = store.revision.max(main);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> Store {
        let mut store = Store::default();
        let put = |store: &mut Store, key: &str, len: usize, lease: i64| {
            let value = vec![b'v'; len];
            let put = wire::Put { key: key.as_bytes(), value: &value, lease, ..wire::Put::default() };
            store.apply_put(&put, &mut Vec::new()).unwrap();
        };

        for id in 1..200 {
            store.leases.insert(id, Lease { ttl: 100 + id, remaining: id % 3, ..Lease::default() });
        }
        for i in 0..3_000 {
            put(&mut store, &format!("key-{}", i % 700), i % 1_000, (i % 5) as i64);
        }

        put(&mut store, "large", 100_000, 0);
        let delete = wire::DeleteRange { key: b"key-3", range_end: b"key-4", prev_kv: false };
        store.apply_delete(&delete, &mut Vec::new()).unwrap();
        store.compact(1_000).unwrap();
        store.set_alarm(5, 1, true);
        store
    }

    fn file(store: &Store) -> Vec<u8> {
        let export = store.export();
        let bytes = export.bytes();
        let file: Vec<u8> = export.flat_map(|chunk| chunk.to_vec()).collect();
        assert_eq!(file.len() as u64, bytes);
        file
    }

    #[test]
    fn export_and_import_round_trip() {
        let mut original = store();
        let mut copy = import(&file(&original)).unwrap();
        for store in [&mut original, &mut copy] {
            while store.sweep(1_000) {}
        }

        assert_eq!(copy.hash(0), original.hash(0));
        assert_eq!((copy.compacted(), copy.revision()), (1_000, original.revision()));
        let leases = |store: &Store| {
            let of = store.leases.iter().map(|(id, lease)| (id, lease.ttl, lease.remaining, lease.keys.clone()));
            of.collect::<Vec<_>>()
        };
        assert_eq!(leases(&copy), leases(&original));
        assert_eq!(file(&Store::default()).len() % PAGE, 0);
        assert_eq!(import(&file(&Store::default())).unwrap().revision(), 1);
    }

    #[test]
    fn no_chunk_exceeds_the_client_message_limit() {
        let mut store = Store::default();
        let value = vec![b'v'; 3 * MAX_CHUNK_BYTES];
        let put = wire::Put { key: b"large", value: &value, ..wire::Put::default() };
        store.apply_put(&put, &mut Vec::new()).unwrap();

        // The part after the leaves grows with the store too.
        for id in 1..30_000 {
            store.leases.insert(id, Lease { ttl: 100, ..Lease::default() });
        }

        let chunks: Vec<usize> = store.export().map(|chunk| chunk.len()).collect();
        assert!(chunks.iter().all(|len| (1..=MAX_CHUNK_BYTES).contains(len)), "{chunks:?}");
        assert_eq!(chunks.iter().sum::<usize>() as u64, store.export().bytes());
        assert_eq!(import(&file(&store)).unwrap().leases.len(), 29_999);
    }

    #[test]
    fn a_damaged_file_is_refused_or_read_but_never_panics() {
        let mut whole = file(&store());
        let digest = Sha256::digest(&whole);
        whole.extend_from_slice(&digest);
        assert!(import(&whole).is_ok());

        let mut with_flip = whole.clone();
        with_flip[70_000] ^= 1;
        assert!(import(&with_flip).unwrap_err().to_string().contains("digest"));

        let bare = &whole[..whole.len() - 32];
        let mut seed = 7u64;
        for _ in 0..300 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let mut damaged = bare.to_vec();
            let at = (seed >> 20) as usize % damaged.len();
            damaged[at / PAGE * PAGE + at % 64] = seed as u8;
            let _ = import(&damaged);
            damaged.truncate(at);
            let _ = import(&damaged);
        }

        assert!(import(b"").is_err() && import(&[0; 9_000]).is_err());
    }
}
