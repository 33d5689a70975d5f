//! Reads and verifies blobs (file chunks and directory listings) from the pack files of a restic repository, with a
//! cache for small reads.

use std::{
    collections::{BTreeSet, VecDeque},
    io::Write,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::{
    error::{Context, Error},
    files::{INDEX, PACKS, RepositoryFiles},
    format::{
        blob::BlobContent,
        directory::Nodes,
        id::Id,
        node::Node,
        pack::{Key, Kind, Slot},
        snapshot::CLAIMS,
    },
    index::{Index, PackListings},
    migrate,
};

/// Small files and directories that are neighbours in a tree are neighbours in a pack. So a read of a small blob
/// fetches the aligned window around it, which takes about as long as one round trip. Most packs of directories fit.
const WINDOW_BYTES: usize = 512 << 10;
const SMALL_BLOB_BYTES: u32 = 128 << 10;
/// A tree references packs from many backups, and most of them are small.
const WINDOWS: usize = 256;
const ALL_WINDOWS_BYTES: usize = 16 << 20;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A source of blobs. It checks each one against its hash.
pub(crate) trait BlobSource {
    fn get(&self, key: Key) -> Result<BlobContent, Error>;

    fn chunk(&self, id: Id) -> Result<Vec<u8>, Error> {
        match self.get(Key(id, Kind::Data))? {
            BlobContent::Plain(bytes) => Ok(bytes),
            BlobContent::Compressed(..) => Err(Error::damage(format!("the block {id:.8} is larger than 8 MiB"))),
        }
    }

    fn nodes(&self, directory: Id) -> Result<Nodes, Error> {
        Nodes::new(self.get(Key(directory, Kind::Tree))?)
    }

    /// Looks up a directory entry (a restic node) by name.
    fn child(&self, directory: Option<Id>, name: &str) -> Result<Node, Error> {
        let missing = || Error::damage(format!("the snapshot has no {name:?}"));
        let mut nodes = self.nodes(directory.ok_or_else(missing)?)?;
        loop {
            let node: Node = nodes.next()?.ok_or_else(missing)?;
            if node.name() == name.as_bytes() {
                return Ok(node);
            }
        }
    }

    /// The volume's root directory within the snapshot of a PVC.
    fn volume(&self, top: Id, claim: &str) -> Result<Node, Error> {
        self.child(self.child(Some(top), CLAIMS)?.subtree, claim)
    }

    fn copy_file(&self, file: &Node, into: &mut dyn Write) -> Result<(), Error> {
        let mut rest = file.size;
        for id in file.content.iter().flatten() {
            let chunk = self.chunk(*id)?;
            rest = rest.checked_sub(chunk.len() as u64).ok_or_else(|| Error::damage("the file exceeds its size"))?;
            into.write_all(&chunk).context("copy the content")?;
        }
        Ok(())
    }
}

struct Window {
    pack: Id,
    start: usize,
    content: Bytes,
}

impl Window {
    fn get(&self, pack: Id, range: Range<usize>) -> Option<Bytes> {
        let is_inside = self.pack == pack && self.start <= range.start && range.end <= self.start + self.content.len();
        is_inside.then(|| self.content.slice(range.start - self.start..range.end - self.start))
    }
}

/// Reads blobs using a fixed copy of the index.
pub(crate) struct Reader {
    pub files: RepositoryFiles,
    pub index: Index,
    /// The cache, most recently used first.
    windows: Mutex<VecDeque<Window>>,
    suspects: Mutex<BTreeSet<Id>>,
}

impl Reader {
    pub(crate) fn new(files: &RepositoryFiles, index: Index) -> Reader {
        Reader { files: files.clone(), index, windows: Mutex::default(), suspects: Mutex::default() }
    }

    pub(crate) fn reliable(files: &RepositoryFiles) -> Result<Reader, Error> {
        Ok(Reader::new(files, Index::reliable(files)?))
    }

    /// The packs in which a blob could not be read at its indexed location.
    pub(crate) fn suspects(&self) -> BTreeSet<Id> {
        lock(&self.suspects).clone()
    }

    /// Returns `None` if this copy of the blob is missing or damaged.
    pub(crate) fn read_copy(&self, pack: Id, slot: &Slot) -> Result<Option<BlobContent>, Error> {
        let content = self.sealed(pack, slot)?.and_then(|sealed| BlobContent::open(&sealed, slot, &self.files.cipher));
        if content.is_none() {
            lock(&self.suspects).insert(pack);
        }
        Ok(content)
    }

    fn sealed(&self, pack: Id, slot: &Slot) -> Result<Option<Bytes>, Error> {
        let Range { start, end } = slot.range();
        if slot.length > SMALL_BLOB_BYTES {
            return self.files.read(PACKS, pack, start as u64..end as u64);
        }

        let mut windows = lock(&self.windows);
        let position = windows.iter().position(|window| window.get(pack, start..end).is_some());
        if let Some(window) = position.and_then(|position| windows.remove(position)) {
            windows.push_front(window);
        } else {
            let start = start - start % WINDOW_BYTES;
            let content = self.files.read(PACKS, pack, start as u64..end.next_multiple_of(WINDOW_BYTES) as u64)?;
            while windows.len() >= WINDOWS
                || windows.iter().map(|it| it.content.len()).sum::<usize>() > ALL_WINDOWS_BYTES
            {
                windows.pop_back();
            }
            windows.push_front(Window { pack, start, content: content.unwrap_or_default() });
        }

        Ok(windows[0].get(pack, start..end))
    }
}

impl BlobSource for Reader {
    fn get(&self, key: Key) -> Result<BlobContent, Error> {
        let mut last_pack = None;
        for (pack, slot) in self.index.copies(migrate::stored_key(&self.index, key).unwrap_or(key)) {
            match self.read_copy(pack, slot)? {
                Some(content) => return Ok(content),
                None => last_pack = Some(pack),
            }
        }

        let Some(pack) = last_pack else {
            return Err(Error::damage(format!("the repository is damaged: it has lost the block {:.8}", key.0)));
        };
        let text = format!("the repository's file {PACKS}/{pack:.2}/{pack} is missing or damaged");
        Err(Error::damage_in(pack.0[0], text))
    }
}

/// Reads blobs, and reloads the index when a concurrent prune has moved them to other packs.
pub(crate) struct ReloadingReader {
    files: RepositoryFiles,
    /// The first read loads the index.
    reader: Mutex<Arc<Reader>>,
}

impl ReloadingReader {
    pub(crate) fn new(files: &RepositoryFiles) -> ReloadingReader {
        let reader = Reader::new(files, Index::new(PackListings::default()));
        ReloadingReader { files: files.clone(), reader: Mutex::new(Arc::new(reader)) }
    }

    /// Whether reading this chunk needs its own storage request.
    pub(crate) fn is_large(&self, id: Id) -> bool {
        lock(&self.reader).index.copies(Key(id, Kind::Data)).any(|(_, slot)| slot.length > SMALL_BLOB_BYTES)
    }
}

impl BlobSource for ReloadingReader {
    fn get(&self, key: Key) -> Result<BlobContent, Error> {
        loop {
            let used = lock(&self.reader).clone();
            let error = match used.get(key) {
                Err(error) if error.is_damage() => error,
                other => return other,
            };

            let mut newest = lock(&self.reader);
            if Arc::ptr_eq(&used, &newest) {
                if self.files.list(INDEX)?.keys().eq(&used.index.listings().loaded) {
                    return Err(error);
                }
                *newest = Arc::new(Reader::new(&self.files, Index::new(PackListings::load(&self.files)?)));
            }
        }
    }
}
