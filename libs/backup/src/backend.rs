//! A storage as rustic's backend, for one operation.

use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticResult, WriteBackend};

use crate::{
    error::{Context, Error, Failure},
    storage::Shared,
};

/// Small files and directories that are neighbours in a tree are neighbours in a pack. So a read of a small blob
/// fetches the aligned window around it, which takes about as long as one round trip.
const WINDOW_BYTES: u64 = 512 << 10;
const SMALL_BLOB_BYTES: u64 = 128 << 10;
/// A tree mixes the packs of several backups. All windows together have at most 16 MiB.
const WINDOWS: usize = 16;

struct Window {
    pack: Id,
    start: u64,
    content: Bytes,
}

impl Window {
    fn get(&self, pack: &Id, range: &Range<u64>) -> Option<Bytes> {
        let is_inside = self.start <= range.start && range.end <= self.start + self.content.len() as u64;
        (self.pack == *pack && is_inside)
            .then(|| self.content.slice((range.start - self.start) as usize..(range.end - self.start) as usize))
    }
}

pub(crate) struct Backend {
    storage: Shared,
    /// After a failure the backend changes nothing, so a failed save leaves no snapshot.
    pub(crate) failure: Failure,
    /// The operation stores only blobs.
    pub(crate) discards_snapshots: bool,
    /// The window that was used last comes first.
    windows: Mutex<VecDeque<Window>>,
}

fn file_name(kind: FileType, id: &Id) -> String {
    let id = id.to_hex();
    match kind {
        FileType::Config => "config".to_owned(),
        FileType::Pack => format!("data/{}/{}", &id[..2], id.as_str()),
        _ => format!("{}/{}", kind.dirname(), id.as_str()),
    }
}

impl Backend {
    pub(crate) fn new(storage: Shared) -> Backend {
        Backend { storage, failure: Failure::default(), discards_snapshots: false, windows: Mutex::default() }
    }

    fn checked<T>(&self, operation: &str, name: &str, result: io::Result<T>) -> RusticResult<T> {
        let result = result.context(format_args!("{operation} {name}"));
        result.map_err(|error| self.failure.record(error).into_rustic())
    }

    fn read_range(&self, kind: FileType, id: &Id, range: Range<u64>) -> io::Result<Bytes> {
        let lock = || self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let mut windows = lock();
        let found = windows.iter().enumerate().find_map(|(place, window)| Some((place, window.get(id, &range)?)));
        if let Some((place, blob)) = found {
            windows.make_contiguous()[..=place].rotate_right(1);
            return Ok(blob);
        }
        drop(windows);
        let is_small = range.end - range.start <= SMALL_BLOB_BYTES;
        let alignment = if is_small { WINDOW_BYTES } else { 1 };
        let start = range.start - range.start % alignment;
        let content = self.storage.read(&file_name(kind, id), Some(start..range.end.next_multiple_of(alignment)))?;
        let window = Window { pack: *id, start, content };
        let blob = window.get(id, &range).ok_or_else(|| io::Error::other("the file is shorter than its index says"))?;
        if is_small {
            let mut windows = lock();
            windows.truncate(WINDOWS - 1);
            windows.push_front(window);
        }
        Ok(blob)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "the repository".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            return match self.storage.read("config", None) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                read => Ok(vec![(Id::default(), self.checked("read", "config", read)?.len() as u32)]),
            };
        }
        let files = self.checked("list", kind.dirname(), self.storage.list(kind.dirname()))?;
        Ok(files.into_iter().filter_map(|(name, size)| Some((name.parse().ok()?, size.try_into().ok()?))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let name = file_name(kind, id);
        match self.storage.read(&name, None) {
            // A save goes on without a parent that has been deleted.
            Err(error) if kind == FileType::Snapshot && error.kind() == io::ErrorKind::NotFound => {
                Err(Error::new(format!("the repository has no file {name}")).into_rustic())
            }
            read => self.checked("read", &name, read),
        }
    }

    fn read_partial(&self, kind: FileType, id: &Id, _is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        let read = self.read_range(kind, id, u64::from(offset)..u64::from(offset) + u64::from(length));
        read.or_else(|error| self.checked("read", &file_name(kind, id), Err(error)))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        file_name(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _is_tree: bool, content: BytesList) -> RusticResult<()> {
        self.failure.check().map_err(Error::into_rustic)?;
        if kind == FileType::Snapshot && self.discards_snapshots {
            return Ok(());
        }
        let name = file_name(kind, id);
        self.checked("write", &name, self.storage.write(&name, content.into_vec()))
    }

    fn remove(&self, kind: FileType, id: &Id, _is_tree: bool) -> RusticResult<()> {
        self.failure.check().map_err(Error::into_rustic)?;
        let name = file_name(kind, id);
        self.checked("remove", &name, self.storage.remove(&name))
    }
}
