//! Storage wrappers that restrict access to a subdirectory, to reads, or to appends.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

use super::{SharedStorage, Storage, names};
use crate::format::id::Id;

/// The files below a directory of `storage`.
pub fn subdirectory(storage: SharedStorage, dir: &str) -> SharedStorage {
    Arc::new(Subdirectory { storage, dir: dir.to_owned() })
}

/// Rejects all writes and deletions.
pub fn read_only(storage: SharedStorage) -> SharedStorage {
    Arc::new(Restricted { storage, may_append: false })
}

/// Permits only adding pack, index and snapshot files to one restic repository.
///
/// A file's name must be the SHA-256 of its content, so a write cannot change an existing file.
pub fn append_only(storage: SharedStorage) -> SharedStorage {
    Arc::new(Restricted { storage, may_append: true })
}

struct Subdirectory {
    storage: SharedStorage,
    dir: String,
}

impl Subdirectory {
    fn name(&self, name: &str) -> io::Result<String> {
        names::check_relative(name).map(|()| names::join(&self.dir, name))
    }
}

impl Storage for Subdirectory {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        names::check_relative_dir(dir)?;
        self.storage.list(&names::join(&self.dir, dir))
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        names::check_relative_dir(dir)?;
        self.storage.directories(&names::join(&self.dir, dir))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.storage.read(&self.name(name)?, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.storage.write(&self.name(name)?, content)
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.storage.write_with_reserve(&self.name(name)?, content)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.storage.remove(&self.name(name)?)
    }
}

struct Restricted {
    storage: SharedStorage,
    may_append: bool,
}

fn refuse(reason: &str) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
}

impl Storage for Restricted {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.storage.list(dir)
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        self.storage.directories(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.storage.read(name, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        if !self.may_append {
            return refuse("the storage is read-only");
        }

        names::check_repository_file(name)?;
        if !["data/", "index/", "snapshots/"].iter().any(|dir| name.starts_with(dir)) {
            return refuse("the storage accepts only packs, indexes and snapshots");
        }
        if !name.ends_with(&Id::of_parts(&content).to_string()) {
            return refuse("the name of a file must be the SHA-256 of its content");
        }

        self.storage.write(name, content)
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        refuse("the storage permits no removal")
    }
}
