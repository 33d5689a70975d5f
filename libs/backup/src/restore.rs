//! Restores a volume from a restic snapshot. Background threads prefetch the large blobs (file chunks).

use std::{
    collections::{HashMap, VecDeque},
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use minipod_tree_copy::{Builder, Entry, NewFile};

use crate::{
    catalog::find_top,
    error::{Context, Error},
    format::{
        directory::Nodes,
        id::Id,
        node::{Node, Type},
    },
    reader::{BlobSource, ReloadingReader},
    repository::Repository,
    save::volume::selection::snapshot_path,
    task::Task,
};

/// Prefetching hides latency and decrypts on several cores. Blobs average 1.5 MiB and are at most 8 MiB.
const MAX_QUEUED_ITEMS: usize = 8;

impl Repository {
    /// Restores a PVC's snapshot into an empty directory, and syncs it. `progress` grows by the restored bytes.
    pub fn restore_tree(
        &self,
        snapshot: &str,
        claim: &str,
        into: &Path,
        progress: Arc<AtomicU64>,
    ) -> Result<(), Error> {
        self.restore_entries(snapshot, claim, &[".".to_owned()], into, progress)
    }

    /// The size of the files at a relative path of a PVC's snapshot, holes included. `None` if it has no such path.
    pub fn measure_entry(&self, snapshot: &str, claim: &str, entry: &str) -> Result<Option<u64>, Error> {
        let measure = || {
            let mut items = self.queue(snapshot, claim, &[entry.to_owned()])?;
            items.reads_content = false;

            let mut bytes = None;
            while let Some(found) = items.next_entry()? {
                if Path::new(OsStr::from_bytes(&found.path)).starts_with(entry) {
                    bytes = Some(found.size.saturating_add(bytes.unwrap_or(0)));
                }
            }
            Ok::<_, Error>(bytes)
        };
        measure().context(format_args!("measure {entry} of claim {claim}"))
    }

    fn queue(&self, snapshot: &str, claim: &str, entries: &[String]) -> Result<RestoreQueue, Error> {
        let top = find_top(&self.files, snapshot)?;
        let top = top.ok_or_else(|| Error::new(format!("the repository has no snapshot {snapshot:?}")))?;
        let blobs = Arc::new(ReloadingReader::new(&self.files));
        let root = blobs.volume(top, claim)?;

        let mut items = RestoreQueue {
            blobs,
            wanted: entries.iter().map(|entry| snapshot_path(entry).to_owned()).collect(),
            reads_content: true,
            levels: Vec::new(),
            chunks: VecDeque::new(),
            queue: VecDeque::new(),
        };
        items.enter(Vec::new(), root)?;
        Ok(items)
    }

    /// As [`Repository::restore_tree`], for those of these relative paths that the snapshot has, and their parents.
    pub fn restore_entries(
        &self,
        snapshot: &str,
        claim: &str,
        entries: &[String],
        into: &Path,
        progress: Arc<AtomicU64>,
    ) -> Result<(), Error> {
        let restore = || {
            let mut items = self.queue(snapshot, claim, entries)?;
            let mut builder = Builder::new(into)?;
            let mut zeros = HashMap::new();
            while let Some(entry) = items.next_entry()? {
                match builder.add(&entry)? {
                    Some(file) => items.fill(file, &mut zeros, &progress)?,
                    None => drop(progress.fetch_add(entry.size, Ordering::Relaxed)),
                }
            }
            builder.finish().map_err(Error::from)
        };
        restore().context(format_args!("restore the volume of claim {claim}"))
    }
}

enum RestoreItem {
    Entry(Entry),
    /// A chunk of the entry before it. A small one is fetched only when it is needed.
    Chunk(Id, Option<Task<Vec<u8>>>),
}

/// The entries of a snapshot and their chunks, in depth-first order.
struct RestoreQueue {
    blobs: Arc<ReloadingReader>,
    /// Only these paths are restored, with their parents and their content.
    wanted: Vec<PathBuf>,
    /// Without it, the queue has no chunks.
    reads_content: bool,
    /// The open directories, with their paths. The builder checks each path, and limits their depth.
    levels: Vec<(Vec<u8>, Nodes)>,
    /// The chunks of the last queued entry that are not queued yet.
    chunks: VecDeque<Id>,
    queue: VecDeque<RestoreItem>,
}

impl RestoreQueue {
    fn enter(&mut self, path: Vec<u8>, mut node: Node) -> Result<(), Error> {
        if let Some(id) = node.subtree.filter(|_| node.kind == Type::Dir) {
            self.levels.push((path.clone(), self.blobs.nodes(id)?));
        }
        if self.reads_content {
            self.chunks = node.content.take().unwrap_or_default().into();
        }
        self.queue.push_back(RestoreItem::Entry(node.into_entry(path)));
        Ok(())
    }

    fn read_ahead(&mut self) -> Result<(), Error> {
        while self.queue.len() < MAX_QUEUED_ITEMS {
            if let Some(id) = self.chunks.pop_front() {
                let blobs = self.blobs.clone();
                let task = self.blobs.is_large(id).then(|| Task::start(true, move || blobs.chunk(id)));
                self.queue.push_back(RestoreItem::Chunk(id, task.transpose()?));
                continue;
            }

            let Some((directory, nodes)) = self.levels.last_mut() else { break };
            let Some(node) = nodes.next::<Node>()? else {
                self.levels.pop();
                continue;
            };
            let path = if directory.is_empty() { node.name() } else { [&directory[..], &node.name()].join(&b'/') };
            let found = Path::new(OsStr::from_bytes(&path));
            if self.wanted.iter().any(|wanted| found.starts_with(wanted) || wanted.starts_with(found)) {
                self.enter(path, node)?;
            }
        }

        Ok(())
    }

    fn pop_chunk(&mut self) -> Option<RestoreItem> {
        self.queue.pop_front_if(|item| matches!(item, RestoreItem::Chunk(..)))
    }

    fn next_entry(&mut self) -> Result<Option<Entry>, Error> {
        // An additional hard link to a file does not consume its chunks.
        while self.pop_chunk().is_some() {}
        if self.queue.is_empty() {
            self.chunks.clear();
        }
        self.read_ahead()?;
        Ok(if let Some(RestoreItem::Entry(entry)) = self.queue.pop_front() { Some(entry) } else { None })
    }

    /// `zeros` caches the lengths of all-zero chunks. A hole in a sparse file repeats one such chunk.
    fn fill(&mut self, mut file: NewFile, zeros: &mut HashMap<Id, u64>, progress: &AtomicU64) -> Result<(), Error> {
        while let Some(RestoreItem::Chunk(id, task)) = self.pop_chunk() {
            self.read_ahead()?;
            if let Some(length) = zeros.get(&id) {
                file.skip(*length);
                progress.fetch_add(*length, Ordering::Relaxed);
                continue;
            }

            let chunk = task.map_or_else(|| self.blobs.chunk(id), Task::wait)?;
            if chunk.iter().all(|byte| *byte == 0) {
                zeros.insert(id, chunk.len() as u64);
            }

            file.write(&chunk)?;
            progress.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }

        Ok(file.finish()?)
    }
}
