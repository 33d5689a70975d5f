//! The backup storage backend for a local directory or a mounted network share.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;

use super::{FREE_SPACE_HINT, SharedStorage, Storage, names, reserve, total_bytes};

/// A storage in a directory that only its owner can read.
///
/// Every call fails while `path` is missing, so that no backup goes to the local disk when a share is not mounted.
pub fn directory(path: &Path) -> SharedStorage {
    Arc::new(Directory { root: path.to_owned() })
}

struct Directory {
    root: PathBuf,
}

impl Directory {
    /// The error is never `NotFound`, which would mean that the storage is empty.
    fn check_root(&self) -> io::Result<()> {
        let checked = fs::metadata(self.root.join(".")).map(drop);
        checked.map_err(|error| io::Error::other(format!("the directory {:?} must exist: {error}", self.root)))
    }

    /// Creates a file's parent directories, and returns the innermost one.
    fn create_parents(&self, name: &str) -> io::Result<PathBuf> {
        let mut dir = self.root.clone();
        for part in Path::new(name).parent().into_iter().flatten() {
            match DirBuilder::new().mode(0o700).create(dir.join(part)) {
                Ok(()) => File::open(&dir)?.sync_all()?,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            dir.push(part);
        }

        Ok(dir)
    }

    fn store(&self, name: &str, content: &[Bytes], may_take_reserve: bool) -> io::Result<()> {
        names::check_relative(name)?;
        self.check_root()?;
        let mut written = self.write_once(name, content, may_take_reserve);
        if written.as_ref().is_err_and(reserve::is_full) {
            reserve::reclaim_space(&self.root, may_take_reserve);
            written = self.write_once(name, content, may_take_reserve);
        }

        match written {
            Err(error) if reserve::is_full(&error) => {
                let text = format!("the disk of {:?} is full: {error}; {FREE_SPACE_HINT}", self.root);
                Err(io::Error::new(ErrorKind::StorageFull, text))
            }
            other => other,
        }
    }

    fn write_once(&self, name: &str, content: &[Bytes], may_take_reserve: bool) -> io::Result<()> {
        if !may_take_reserve {
            reserve::ensure_reserved_space(&self.root, total_bytes(content))?;
        }

        let dir = self.create_parents(name)?;
        // The file has the mode 0600.
        let file = tempfile::NamedTempFile::with_prefix_in(reserve::TEMPORARY, &dir)?;

        // On a file system without locks, another writer may remove the file from a full disk. This write then fails.
        let _ = file.as_file().try_lock();

        // A restic pack file that bundles small files has thousands of parts.
        let mut writer = io::BufWriter::with_capacity(256 << 10, file.as_file());
        content.iter().try_for_each(|part| writer.write_all(part))?;
        writer.into_inner()?.sync_all()?;
        file.persist(self.root.join(name))?;
        File::open(dir)?.sync_all()
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Storage for Directory {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        names::check_relative_dir(dir)?;
        self.check_root()?;
        let mut files = Vec::new();
        let mut pending = vec![self.root.join(dir)];
        while let Some(dir) = pending.pop() {
            for entry in unless_missing(fs::read_dir(dir))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                match unless_missing(entry.metadata())? {
                    _ if name.starts_with('.') => {}
                    Some(metadata) if metadata.is_dir() => pending.push(entry.path()),
                    Some(metadata) => files.push((name, metadata.len())),
                    None => {}
                }
            }
        }

        Ok(files)
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        names::check_relative_dir(dir)?;
        self.check_root()?;
        let mut found = Vec::new();
        for entry in unless_missing(fs::read_dir(self.root.join(dir)))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().into_string().ok();
            found.extend(name.filter(|name| names::check_relative(name).is_ok() && entry.path().is_dir()));
        }

        found.sort();
        Ok(found)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        names::check_relative(name)?;
        let mut file = File::open(self.root.join(name)).or_else(|error| self.check_root().and(Err(error)))?;
        let range = range.unwrap_or(0..u64::MAX);
        let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
        let mut content = Vec::new();
        content.try_reserve_exact(length as usize)?;
        file.seek(SeekFrom::Start(range.start))?;
        file.take(length).read_to_end(&mut content)?;
        Ok(content.into())
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.store(name, &content, !names::is_pack(name))
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.store(name, &content, true)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        names::check_relative(name)?;
        self.check_root()?;
        let path = self.root.join(name);
        match (unless_missing(fs::remove_file(&path))?, path.parent()) {
            // A deleted backup manifest must not reappear after a crash, when its snapshots are already deleted.
            (Some(()), Some(dir)) => File::open(dir)?.sync_all(),
            _ => Ok(()),
        }
    }
}
