//! Makes a snapshot from a sequence of nodes. rustic skips a file that it cannot read; here each error fails the call.

use std::{
    io::{self, Read},
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use rustic_core::{
    BackupOptions, ReadSource, ReadSourceEntry, RusticResult,
    repofile::{Node, SnapshotFile},
};

use crate::{
    backend::Backend,
    damage::check_directories,
    error::{Context, Error, Failure},
    repository::Repository,
};

/// The snapshot of a volume.
#[derive(Clone, Debug)]
pub struct Saved {
    /// The snapshot's id.
    pub snapshot: String,
    /// The size of all files.
    pub bytes: u64,
    /// The number of entries that are not directories.
    pub files: u64,
    /// The growth of the repository, after compression.
    pub added_bytes: u64,
}

impl Saved {
    pub(crate) fn of(snapshot: SnapshotFile) -> Saved {
        let summary = snapshot.summary.unwrap_or_default();
        Saved {
            snapshot: snapshot.id.to_hex().to_string(),
            bytes: summary.total_bytes_processed,
            files: summary.total_files_processed,
            added_bytes: summary.data_added_packed,
        }
    }
}

pub(crate) type Content = Box<dyn Read + Send>;

pub(crate) struct Item {
    /// Absolute, in the snapshot.
    pub(crate) path: PathBuf,
    pub(crate) node: Node,
    /// A file without content must be unchanged in the parent.
    pub(crate) content: Option<Content>,
}

/// In the order of a walk. rustic takes two items ahead for each processor, which bounds the open files.
pub(crate) type Items = Box<dyn Iterator<Item = Result<Item, Error>> + Send>;

/// The snapshot from which a save takes the files that are unchanged.
pub(crate) enum Parent {
    None,
    /// The snapshot of an earlier backup. It may be gone or damaged.
    Earlier(String),
    /// The first pass of this backup.
    Draft(String),
}

pub(crate) struct Job {
    pub(crate) snapshot: SnapshotFile,
    /// The path that `restic snapshots` shows.
    pub(crate) top: PathBuf,
    pub(crate) parent: Parent,
    pub(crate) items: Items,
    pub(crate) progress: Arc<AtomicU64>,
}

pub(crate) fn run(repository: &Repository, backend: Backend, job: Job) -> Result<SnapshotFile, Error> {
    let failure = backend.failure.clone();
    let indexed = repository.opened_with(backend, job.progress)?.to_indexed_ids().context("read the index")?;
    // rustic does not store a directory that equals the parent's, even if the repository has lost that directory.
    let mut is_parent_damaged = false;
    let parent = match job.parent {
        Parent::None => None,
        Parent::Draft(id) => Some(id),
        Parent::Earlier(id) => {
            let found = id.parse().ok().and_then(|id| indexed.get_file::<SnapshotFile>(&id).ok());
            is_parent_damaged = found.is_some_and(|found| check_directories(&indexed, vec![found.tree]).is_err());
            (!is_parent_damaged).then_some(id)
        }
    };
    failure.check()?;
    let mut options = BackupOptions::default().no_scan(true);
    options.parent_opts.force = parent.is_none();
    options.parent_opts.parents.extend(parent);
    let source = Source { items: Mutex::new(Some(job.items)), failure: failure.clone(), files: Arc::default() };
    let snapshot = indexed.archive(&options, &source, job.snapshot, &[job.top]);
    failure.check()?;
    let snapshot = snapshot.context("write the snapshot")?;
    if is_parent_damaged {
        // No save replaces a directory that the index lists, even if its content is unreadable.
        drop(indexed);
        let indexed = repository.opened()?.to_indexed_ids().context("read the index")?;
        check_directories(&indexed, vec![snapshot.tree]).context("the repository is damaged")?;
    }
    let expected = source.files.load(Ordering::Relaxed);
    match snapshot.summary.as_ref().map_or(0, |summary| summary.total_files_processed) {
        saved if saved == expected => Ok(snapshot),
        saved => Err(Error::new(format!("the snapshot has only {saved} of {expected} files"))),
    }
}

struct Source {
    items: Mutex<Option<Items>>,
    failure: Failure,
    files: Arc<AtomicU64>,
}

impl ReadSource for Source {
    type Open = Watched;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Watched>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let items = self.items.lock().unwrap_or_else(PoisonError::into_inner).take();
        let failure = self.failure.clone();
        let files = self.files.clone();
        let entries = items.into_iter().flatten().map_while(move |item| {
            let Item { path, node, content } = failure.check().and(item).map_err(|error| failure.record(error)).ok()?;
            files.fetch_add(u64::from(!node.is_dir()), Ordering::Relaxed);
            let open = node.is_file().then(|| Watched { path: path.clone(), content, failure: failure.clone() });
            Some(Ok(ReadSourceEntry { path, node, open }))
        });
        Box::new(entries.fuse())
    }
}

/// A reader that records its error, and stops after any other error of the save.
struct Watched {
    path: PathBuf,
    content: Option<Content>,
    failure: Failure,
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.failure.check().map_err(io::Error::other)?;
        let read = match &mut self.content {
            Some(content) => content.read(buffer),
            None => Err(io::Error::other("the first pass saved this file, but its snapshot or its data is gone")),
        };
        if read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            return read;
        }
        read.context(format_args!("read {:?}", self.path)).map_err(|error| io::Error::other(self.failure.record(error)))
    }
}
