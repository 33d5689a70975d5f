//! Snapshots on disk. A snapshot is the datastore's state as of one entry of the Raft log, and is named after that
//! entry's index and term. Its *header* holds replication metadata ([`SnapshotMeta`]), such as the members. The
//! *chunks* after the header hold the state machine's data.
//!
//! ```text
//! file   "MPODSNAP" version:u32 meta_len:u32 meta crc:u32 · chunk* · end
//! chunk  length:u32 (not 0) crc:u32 data            the CRC covers the chunk's number and the data
//! end    0:u32 crc:u32 chunks:u64 bytes:u64         the CRC covers the two numbers and the CRC of the header
//! ```
//!
//! A file has a temporary name until it is complete and durable. So a crash leaves no incomplete snapshot.

use crate::disk::{Disk, DiskError, DiskFile, FileCursor, SYNC_EVERY_BYTES};
use crate::records::SnapshotMeta;
use crate::wal::SnapshotMarker;
use bytes::Bytes;
use prost::Message as _;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The format version that this code writes and reads.
pub const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"MPODSNAP";
/// The state machine produces chunks of 1 MiB, or a longer one for a single large value. A chunk that claims more bytes
/// than this limit is corrupt.
const MAX_CHUNK: usize = 16 << 20;
/// Maximum length of the encoded [`SnapshotMeta`], in bytes. A header that claims more is corrupt.
const MAX_META: usize = 64 << 20;
/// The write buffer size, in bytes.
const WRITE_BUFFER_BYTES: usize = 1 << 20;

/// Why a snapshot cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is corrupt.
    #[error("snapshot {} is damaged at offset {offset}: {what}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The offset in the file, in bytes.
        offset: u64,
        /// A description of the corruption.
        what: &'static str,
    },
    /// The file has a format version that this binary does not know.
    #[error("snapshot {} has format version {found}, and this program reads version {VERSION} only: use the program that wrote it", file.display())]
    Version {
        /// The file.
        file: PathBuf,
        /// Its version.
        found: u32,
    },
    /// The file belongs to another cluster.
    #[error("snapshot {} belongs to cluster {found:x}, and this is cluster {expected:x}", file.display())]
    Cluster {
        /// The file.
        file: PathBuf,
        /// The cluster id in the file.
        found: u64,
        /// This cluster's id.
        expected: u64,
    },
}

/// The snapshots in a directory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    cluster_id: u64,
}

/// The name of a snapshot's file.
#[must_use]
pub fn file_name(index: u64, term: u64) -> String {
    format!("{index:016x}-{term:016x}.snap")
}

/// The index and term in a snapshot's name.
#[must_use]
pub fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (index, term) = name.strip_suffix(".snap")?.split_once('-')?;
    let number = |digits: &str| (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten();
    Some((number(index)?, number(term)?))
}

impl Snapshots {
    /// The snapshots of a cluster in `dir`. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, cluster_id: u64) -> Result<Self, SnapshotError> {
        disk.create_dir(dir)?;
        Ok(Self { disk, dir: dir.to_owned(), cluster_id })
    }

    /// The file of a snapshot.
    #[must_use]
    pub fn path(&self, index: u64, term: u64) -> PathBuf {
        self.dir.join(file_name(index, term))
    }

    /// Durably writes a snapshot. Returns the size of its file in bytes.
    ///
    /// # Errors
    /// When disk I/O fails. No incomplete snapshot is left behind.
    pub fn write(&self, meta: &SnapshotMeta, chunks: &mut dyn Iterator<Item = Bytes>) -> Result<u64, SnapshotError> {
        let name = file_name(meta.index, meta.term);
        let temporary = self.dir.join(format!("{name}.tmp"));
        let written = self.write_file(&temporary, meta, chunks).and_then(|bytes| {
            self.rename_durably(&temporary, &self.dir.join(&name))?;
            Ok(bytes)
        });
        if written.is_err() {
            // Free the space. Ignore cleanup errors, so that the caller gets the original write error.
            let _ = self.disk.remove(&temporary);
        }

        // The next snapshot may be larger.
        self.disk.reserve_like(&temporary, written.as_ref().map_or(0, |bytes| bytes.saturating_mul(2)));
        written
    }

    fn rename_durably(&self, temporary: &Path, path: &Path) -> Result<(), SnapshotError> {
        self.disk.rename(temporary, path)?;
        self.disk.sync_dir(&self.dir)?;
        Ok(())
    }

    fn write_file(
        &self,
        path: &Path,
        meta: &SnapshotMeta,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<u64, SnapshotError> {
        let mut out =
            Appender { file: self.disk.create(path, 0)?, buffer: Vec::with_capacity(WRITE_BUFFER_BYTES), offset: 0 };
        let head = encode_head(&meta.encode_to_vec());
        let head_crc = crc32fast::hash(&head);
        out.put(&head)?;
        out.put(&head_crc.to_le_bytes())?;

        let mut count = 0_u64;
        let mut bytes = 0_u64;
        for chunk in chunks {
            if chunk.is_empty() {
                continue;
            }
            out.put(&u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_le_bytes())?;
            out.put(&chunk_crc(count, &chunk).to_le_bytes())?;
            out.put(&chunk)?;
            count += 1;
            bytes += chunk.len() as u64;
        }

        out.put(&0_u32.to_le_bytes())?;
        out.put(&end_crc(count, bytes, head_crc).to_le_bytes())?;
        out.put(&count.to_le_bytes())?;
        out.put(&bytes.to_le_bytes())?;
        out.finish()
    }

    /// Opens a snapshot and checks its header. The chunks are checked when they are read.
    ///
    /// # Errors
    /// When disk I/O fails, or when the header is corrupt, has another format version, or belongs to another snapshot
    /// or cluster.
    pub fn open(&self, index: u64, term: u64) -> Result<Reader, SnapshotError> {
        let reader = self.open_path(&self.path(index, term))?;
        if (reader.meta.index, reader.meta.term) != (index, term) {
            return Err(reader.damaged("the head is that of another snapshot"));
        }
        Ok(reader)
    }

    fn open_path(&self, path: &Path) -> Result<Reader, SnapshotError> {
        let reader = Reader::open(&*self.disk, path)?;
        if reader.meta.cluster_id != self.cluster_id {
            return Err(SnapshotError::Cluster {
                file: path.to_owned(),
                found: reader.meta.cluster_id,
                expected: self.cluster_id,
            });
        }
        Ok(reader)
    }

    /// Reads a whole snapshot and checks it.
    ///
    /// # Errors
    /// Like [`Self::open`], and when a chunk is corrupt.
    pub fn verify(&self, index: u64, term: u64) -> Result<SnapshotMeta, SnapshotError> {
        self.open(index, term)?.verify()
    }

    /// A snapshot's file and its length, to send the file unchanged.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn raw(&self, index: u64, term: u64) -> Result<(Box<dyn DiskFile>, u64), SnapshotError> {
        let file = self.disk.open_to_read(&self.path(index, term))?;
        let len = file.len()?;
        Ok((file, len))
    }

    /// Starts receiving a snapshot file. `tag` distinguishes concurrent transfers.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn receive(&self, tag: u64) -> Result<IncomingSnapshot, SnapshotError> {
        let path = self.dir.join(format!("incoming-{tag:016x}.tmp"));
        let file = self.disk.create(&path, 0)?;
        let out = Appender { file, buffer: Vec::with_capacity(WRITE_BUFFER_BYTES), offset: 0 };
        Ok(IncomingSnapshot { snapshots: self.clone(), path, out })
    }

    /// Index and term of each snapshot, oldest first.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn list(&self) -> Result<Vec<(u64, u64)>, SnapshotError> {
        Ok(self.disk.list(&self.dir)?.iter().filter_map(|name| parse_name(name)).collect())
    }

    /// Removes old snapshots. The snapshots in `keep` stay. So do snapshots that are newer than all of `keep`, because
    /// they may just have arrived from the leader.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn remove_old(&self, keep: &[SnapshotMarker]) -> Result<(), SnapshotError> {
        let newest = keep.iter().map(|marker| marker.index).max().unwrap_or(0);
        for (index, term) in self.list()? {
            if index <= newest && !keep.iter().any(|marker| (marker.index, marker.term) == (index, term)) {
                self.disk.remove(&self.path(index, term))?;
            }
        }
        Ok(())
    }

    /// Removes incomplete files left by a crash. Call this only at startup, before anything is written.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn remove_temporary(&self) -> Result<(), SnapshotError> {
        for name in self.disk.list(&self.dir)? {
            if name.ends_with(".tmp") {
                self.disk.remove(&self.dir.join(name))?;
            }
        }
        Ok(())
    }
}

fn encode_head(meta: &[u8]) -> Vec<u8> {
    let mut head = Vec::with_capacity(16 + meta.len());
    head.extend_from_slice(&MAGIC);
    head.extend_from_slice(&VERSION.to_le_bytes());
    head.extend_from_slice(&u32::try_from(meta.len()).unwrap_or(u32::MAX).to_le_bytes());
    head.extend_from_slice(meta);
    head
}

fn chunk_crc(number: u64, data: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(data);
    hasher.finalize()
}

fn end_crc(count: u64, bytes: u64, head_crc: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&count.to_le_bytes());
    hasher.update(&bytes.to_le_bytes());
    hasher.update(&head_crc.to_le_bytes());
    hasher.finalize()
}

/// A buffered, append-only file writer.
#[derive(Debug)]
struct Appender {
    file: Box<dyn DiskFile>,
    buffer: Vec<u8>,
    offset: u64,
}

impl Appender {
    fn put(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= WRITE_BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.file.write_at(self.offset, &self.buffer)?;
        let before = self.offset;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        if self.offset / SYNC_EVERY_BYTES > before / SYNC_EVERY_BYTES {
            self.file.sync()?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<u64, SnapshotError> {
        self.flush()?;
        self.file.sync()?;
        Ok(self.offset)
    }
}

/// A snapshot that this member is receiving from the leader.
#[derive(Debug)]
pub struct IncomingSnapshot {
    snapshots: Snapshots,
    path: PathBuf,
    out: Appender,
}

impl IncomingSnapshot {
    /// Adds the next bytes of the file.
    ///
    /// # Errors
    /// When disk I/O fails.
    pub fn put(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        Ok(self.out.put(bytes)?)
    }

    /// Removes the incomplete file.
    pub fn discard(self) {
        if let Err(error) = self.snapshots.disk.remove(&self.path) {
            tracing::debug!(%error, "remove a snapshot that did not arrive whole");
        }
    }

    /// Verifies the whole file and durably adds it to this member's snapshots.
    ///
    /// # Errors
    /// When disk I/O fails, or when the file is corrupt or belongs to another cluster. The file is then removed.
    pub fn finish(self) -> Result<SnapshotMeta, SnapshotError> {
        let Self { snapshots, path, out } = self;
        let result = out.finish().and_then(|_| {
            let meta = snapshots.open_path(&path)?.verify()?;
            snapshots.rename_durably(&path, &snapshots.dir.join(file_name(meta.index, meta.term)))?;
            Ok(meta)
        });
        if result.is_err() {
            let _ = snapshots.disk.remove(&path);
        }

        result
    }
}

/// Reads a snapshot's chunks. The iterator ends after the last chunk or after the first error.
#[derive(Debug)]
pub struct Reader<R = FileCursor> {
    source: R,
    path: PathBuf,
    meta: SnapshotMeta,
    head_crc: u32,
    offset: u64,
    count: u64,
    bytes: u64,
    ended: bool,
}

impl Reader {
    /// Opens a snapshot file without checking its cluster id.
    ///
    /// # Errors
    /// When disk I/O fails, or when the header is corrupt or has another format version.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Self, SnapshotError> {
        Self::new(FileCursor::open(disk, path)?, path)
    }
}

impl<R: Read> Reader<R> {
    /// Like [`Reader::open`], with the content of the file at `path` coming from `source`.
    ///
    /// # Errors
    /// As [`Reader::open`].
    pub fn new(source: R, path: &Path) -> Result<Self, SnapshotError> {
        let mut reader = Self {
            source,
            path: path.to_owned(),
            meta: SnapshotMeta::default(),
            head_crc: 0,
            offset: 0,
            count: 0,
            bytes: 0,
            ended: false,
        };
        let fixed = reader.read_bytes(16)?;
        if !fixed.starts_with(&MAGIC) {
            return Err(reader.damaged("it does not begin as a snapshot does"));
        }

        let version = u32_at(&fixed, 8);
        let head = reader.read_head(u32_at(&fixed, 12));
        match (version, head) {
            (VERSION, head) => head.map(|()| reader),
            // The checksum fits this program's version, so no other version has written the file.
            (_, Ok(())) => Err(reader.damaged("the version number has changed")),
            (found, Err(_)) => Err(SnapshotError::Version { file: path.to_owned(), found }),
        }
    }

    /// Reads the rest of a header of the present format version.
    fn read_head(&mut self, meta_len: u32) -> Result<(), SnapshotError> {
        let len = usize::try_from(meta_len).unwrap_or(usize::MAX);
        if len > MAX_META {
            return Err(self.damaged("the head is too long"));
        }

        let meta = self.read_bytes(len)?;
        self.head_crc = crc32fast::hash(&encode_head(&meta));

        let crc = self.read_bytes(4)?;
        if u32_at(&crc, 0) != self.head_crc {
            return Err(self.damaged("the head's checksum is wrong"));
        }

        self.meta = SnapshotMeta::decode(meta.as_slice()).map_err(|_| self.damaged("the head cannot be decoded"))?;
        Ok(())
    }

    /// The snapshot's header.
    #[must_use]
    pub const fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    fn damaged(&self, what: &'static str) -> SnapshotError {
        SnapshotError::Damaged { file: self.path.clone(), offset: self.offset, what }
    }

    fn read_bytes(&mut self, len: usize) -> Result<Vec<u8>, SnapshotError> {
        let mut bytes = vec![0; len];
        self.source.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.damaged("the file ends here"),
            _ => DiskError::new("read", &self.path, error).into(),
        })?;

        self.offset += len as u64;
        Ok(bytes)
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let frame = self.read_bytes(8)?;
        let len = usize::try_from(u32_at(&frame, 0)).unwrap_or(usize::MAX);
        let crc = u32_at(&frame, 4);
        if len == 0 {
            let mut numbers = self.count.to_le_bytes().to_vec();
            numbers.extend_from_slice(&self.bytes.to_le_bytes());
            if self.read_bytes(16)? != numbers || crc != end_crc(self.count, self.bytes, self.head_crc) {
                return Err(self.damaged("the end does not fit what was before it"));
            }
            return Ok(None);
        }

        if len > MAX_CHUNK {
            return Err(self.damaged("a chunk is too long"));
        }

        let data = self.read_bytes(len)?;
        if crc != chunk_crc(self.count, &data) {
            return Err(self.damaged("a chunk's checksum is wrong"));
        }

        self.count += 1;
        self.bytes += data.len() as u64;
        Ok(Some(Bytes::from(data)))
    }

    /// Reads all chunks and returns the header.
    ///
    /// # Errors
    /// When disk I/O fails or a chunk is corrupt.
    pub fn verify(mut self) -> Result<SnapshotMeta, SnapshotError> {
        while self.next_chunk()?.is_some() {}
        Ok(self.meta)
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_le_bytes)
}

impl<R: Read> Iterator for Reader<R> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let chunk = self.next_chunk().map_err(io::Error::other).transpose();
        self.ended = !matches!(chunk, Some(Ok(_)));
        chunk
    }
}
