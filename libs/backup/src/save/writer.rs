//! The write pipeline of a backup: deduplicates blobs (file chunks and directory listings), bundles them into restic
//! pack files and uploads those.
//!
//! The calling thread reads and hashes, worker threads compress and encrypt (seal), and others upload. The last batch
//! of each stage runs inline, so a small save starts no threads.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use zstd::bulk::Compressor;

use super::chunker::{Chunk, Chunker, Source};
use crate::{
    error::{Context, Error},
    files::{INDEX, RepositoryFiles},
    format::{
        blob::{BlobContent, LEVEL, SealedBlob},
        id::Id,
        node::Node,
        pack::{Key, Kind},
    },
    index::{FILE_BLOBS, Index, IndexFile, PackListing},
    repository::Repository,
    task::Task,
};

/// A pack is closed at this many bytes or blobs. A save keeps four packs in memory.
pub(crate) const PACK_BYTES: usize = 8 << 20;
pub(crate) const PACK_BLOBS: usize = FILE_BLOBS;
/// The batch size for one worker thread, a few milliseconds of work.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_BLOBS: usize = 1000;
/// This many compression threads keep up with one reader.
const SEALERS: usize = 3;
/// One pack is hashed while two others are being uploaded.
const UPLOADS: usize = 3;
/// An index file is written after this many packs, so that an interrupted save keeps its uploads.
const FILE_PACKS: usize = 32;

struct Batch<T> {
    blobs: Vec<T>,
    bytes: usize,
}

impl<T> Batch<T> {
    const EMPTY: Batch<T> = Batch { blobs: Vec::new(), bytes: 0 };

    fn take(&mut self) -> Vec<T> {
        std::mem::replace(self, Batch::EMPTY).blobs
    }
}

pub(crate) struct Writer<'a> {
    files: &'a RepositoryFiles,
    index: &'a Index,
    /// Whether to store every directory, even if it is already indexed.
    pub rewrites_directories: bool,
    progress: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    chunker: Chunker,
    /// The ids of the all-zero chunks that represent holes, by length.
    zeros: BTreeMap<usize, Id>,
    added: BTreeSet<Key>,
    added_bytes: u64,
    // The pipeline stages, in order. Data and tree blobs go into separate packs.
    plain: Batch<(Key, BlobContent)>,
    sealing: VecDeque<Task<Vec<SealedBlob>>>,
    packs: [Batch<SealedBlob>; 2],
    uploads: VecDeque<Task<PackListing>>,
    unlisted: Vec<PackListing>,
}

impl<'a> Writer<'a> {
    /// `progress` grows by the size of each file.
    pub(crate) fn new(
        repository: &'a Repository,
        index: &'a Index,
        progress: Arc<AtomicU64>,
        stop: Arc<AtomicBool>,
    ) -> Writer<'a> {
        Writer {
            files: &repository.files,
            index,
            rewrites_directories: false,
            progress,
            stop,
            chunker: Chunker::new(repository.polynomial),
            zeros: BTreeMap::new(),
            added: BTreeSet::new(),
            added_bytes: 0,
            plain: Batch::EMPTY,
            sealing: VecDeque::new(),
            packs: [Batch::EMPTY, Batch::EMPTY],
            uploads: VecDeque::new(),
            unlisted: Vec::new(),
        }
    }

    /// Reuses these chunks for the file, if the repository has all of them.
    pub(crate) fn reuse(&self, file: &mut Node, chunks: Option<Vec<Id>>) -> bool {
        let has = |key| self.index.has(key) || self.added.contains(&key);
        file.content = chunks.filter(|ids| ids.iter().all(|id| has(Key(*id, Kind::Data))));
        if file.content.is_some() {
            self.progress.fetch_add(file.size, Ordering::Relaxed);
        }
        file.content.is_some()
    }

    /// Sets the file's content and size.
    pub(crate) fn store_file(&mut self, file: &mut Node, mut source: impl Source, path: &[u8]) -> Result<(), Error> {
        let ids = file.content.insert(Vec::new());
        file.size = 0;
        while let Some(chunk) =
            self.chunker.next(&mut source).context(format_args!("read \"{}\"", path.escape_ascii()))?
        {
            super::check_stop(&self.stop)?;
            let (length, id) = match chunk {
                Chunk::Bytes(bytes) => (bytes.len(), self.store_chunk(bytes)?),
                Chunk::Zeros(length) => {
                    let id = self.zeros.get(&length).copied().map_or_else(|| self.store_chunk(vec![0; length]), Ok)?;
                    self.zeros.insert(length, id);
                    (length, id)
                }
            };
            ids.push(id);
            file.size += length as u64;
            self.progress.fetch_add(length as u64, Ordering::Relaxed);
        }

        Ok(())
    }

    fn store_chunk(&mut self, bytes: Vec<u8>) -> Result<Id, Error> {
        let id = Id::of(&bytes);
        self.store(Key(id, Kind::Data), BlobContent::Plain(bytes)).map(|()| id)
    }

    pub(crate) fn store(&mut self, key: Key, content: BlobContent) -> Result<(), Error> {
        let is_stored = self.index.has(key) && !(self.rewrites_directories && key.1 == Kind::Tree);
        if is_stored || !self.added.insert(key) {
            return Ok(());
        }

        self.plain.bytes += content.held_bytes();
        self.plain.blobs.push((key, content));
        if self.plain.bytes >= BATCH_BYTES || self.plain.blobs.len() >= BATCH_BLOBS {
            self.await_sealers(SEALERS - 1)?;
            self.seal(true)?;
        }

        Ok(())
    }

    /// Flushes the remaining blobs and their index. Returns the total size of the new packs.
    pub(crate) fn finish(mut self) -> Result<u64, Error> {
        self.seal(false)?;
        self.await_sealers(0)?;
        self.upload(Kind::Data, false)?;
        self.upload(Kind::Tree, false)?;
        self.await_uploads(0)?;
        self.write_index()?;
        Ok(self.added_bytes)
    }

    fn seal(&mut self, needs_thread: bool) -> Result<(), Error> {
        let files = self.files.clone();
        let blobs = self.plain.take();
        let seal_all = move || {
            let mut compressor = Compressor::new(LEVEL).context("start zstd")?;
            let seal = |(key, mut content): (Key, BlobContent)| {
                if files.may_compress {
                    content = content.compress(&mut compressor).context("compress a block")?;
                }
                Ok(content.seal(key, &files.cipher))
            };
            blobs.into_iter().map(seal).collect()
        };
        self.sealing.push_back(Task::start(needs_thread, seal_all)?);
        Ok(())
    }

    fn await_sealers(&mut self, left: usize) -> Result<(), Error> {
        while self.sealing.len() > left
            && let Some(task) = self.sealing.pop_front()
        {
            for blob in task.wait()? {
                let kind = blob.key.1;
                let pack = &mut self.packs[kind as usize];
                pack.bytes += blob.bytes.len();
                pack.blobs.push(blob);
                if pack.bytes >= PACK_BYTES || pack.blobs.len() >= PACK_BLOBS {
                    self.await_uploads(UPLOADS - 1)?;
                    self.upload(kind, true)?;
                }
            }
        }

        Ok(())
    }

    fn upload(&mut self, kind: Kind, needs_thread: bool) -> Result<(), Error> {
        let files = self.files.clone();
        let blobs = self.packs[kind as usize].take();
        if !blobs.is_empty() {
            self.uploads.push_back(Task::start(needs_thread, move || files.write_pack(blobs))?);
        }
        Ok(())
    }

    fn await_uploads(&mut self, left: usize) -> Result<(), Error> {
        while self.uploads.len() > left
            && let Some(task) = self.uploads.pop_front()
        {
            let listing = task.wait()?;
            self.added_bytes += listing.size();
            self.unlisted.push(listing);
            let blobs: usize = self.unlisted.iter().map(|listing| listing.blobs.len()).sum();
            if self.unlisted.len() >= FILE_PACKS || blobs >= FILE_BLOBS {
                self.write_index()?;
            }
        }

        Ok(())
    }

    fn write_index(&mut self) -> Result<(), Error> {
        if !self.unlisted.is_empty() {
            self.files.write_json(INDEX, &IndexFile::new(std::mem::take(&mut self.unlisted), None))?;
        }
        Ok(())
    }
}
