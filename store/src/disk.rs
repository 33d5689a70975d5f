//! The file operations that the write-ahead log and the snapshots need, behind a trait. Tests use a simulated disk
//! instead of the real one, so that they can inject lost, torn and failed writes.
//!
//! The trait guarantees only what the kernel does. Written bytes are durable after [`DiskFile::sync`] of the file, and
//! a file's name is durable after [`Disk::sync_dir`] of its directory. Before that, a crash may keep or lose each
//! sector separately.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use minipod_fs::reserve::Reserve;

/// A failed operation on a file or directory.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}: {source}", path.display())]
pub struct DiskError {
    /// The operation, such as `write` or `sync`.
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The cause.
    #[source]
    pub source: io::Error,
}

impl DiskError {
    /// Adds the operation and the path to a system error.
    pub fn new(operation: &'static str, path: &Path, source: io::Error) -> Self {
        Self { operation, path: path.to_owned(), source }
    }

    /// Whether the disk is full or its quota is used up.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether the device or its file system has failed, or has become read-only.
    #[must_use]
    pub fn is_disk_failure(&self) -> bool {
        let failures = [libc::EIO, libc::EROFS, minipod_fs::CORRUPT_METADATA.raw_os_error(), libc::EBADMSG];
        self.source.raw_os_error().is_some_and(|errno| failures.contains(&errno))
    }

    /// Whether the file does not exist.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }
}

/// The result of an operation on the disk.
pub type Result<T> = std::result::Result<T, DiskError>;

/// A file that is written at offsets.
pub trait DiskFile: Send + Debug {
    /// The length in bytes.
    ///
    /// # Errors
    /// On an I/O error.
    fn len(&self) -> Result<u64>;

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// On an I/O error.
    fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Writes all of `bytes` at `offset`. They are durable only after [`Self::sync`].
    ///
    /// # Errors
    /// On an I/O error. The write may have partially succeeded.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<()>;

    /// Reads at `offset` until `buffer` is full or the file ends; returns how many bytes were read.
    ///
    /// # Errors
    /// On an I/O error.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize>;

    /// Makes all written bytes durable (fdatasync). After an error the caller has to stop: it is unknown which writes
    /// are durable, and a second call may report success for pages that the kernel has dropped.
    ///
    /// # Errors
    /// On an I/O error.
    fn sync(&self) -> Result<()>;
}

/// A file system, or a simulated one.
pub trait Disk: Send + Sync + Debug {
    /// Creates a directory and its parents, if they do not exist.
    ///
    /// # Errors
    /// On an I/O error.
    fn create_dir(&self, dir: &Path) -> Result<()>;

    /// The names of the files in a directory, sorted.
    ///
    /// # Errors
    /// On an I/O error.
    fn list(&self, dir: &Path) -> Result<Vec<String>>;

    /// Creates a file and preallocates `len` bytes, which read as zeros. Replaces an existing file.
    ///
    /// # Errors
    /// On an I/O error.
    fn create(&self, path: &Path, len: u64) -> Result<Box<dyn DiskFile>>;

    /// Opens a file for reading and writing.
    ///
    /// # Errors
    /// On an I/O error.
    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>>;

    /// Opens a file that will only be read, which also works on a read-only disk.
    ///
    /// # Errors
    /// On an I/O error.
    fn open_to_read(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        self.open(path)
    }

    /// Renames a file. Replaces an existing file with the new name.
    ///
    /// # Errors
    /// On an I/O error.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// On an I/O error.
    fn remove(&self, path: &Path) -> Result<()>;

    /// Syncs a directory (fsync), which makes the creation, renaming and removal of its files durable.
    ///
    /// # Errors
    /// On an I/O error.
    fn sync_dir(&self, dir: &Path) -> Result<()>;

    /// Tries to set space aside for the next file in the directory of `path`, in case other programs fill the disk.
    fn reserve_like(&self, _path: &Path, _bytes: u64) {}
}

/// Removes a file, unless it is already gone.
///
/// # Errors
/// On an I/O error.
pub fn remove_if_present(disk: &dyn Disk, path: &Path) -> Result<()> {
    match disk.remove(path) {
        Err(error) if error.is_missing() => Ok(()),
        result => result,
    }
}

/// Reads a [`DiskFile`] from its start.
#[derive(Debug)]
pub struct FileCursor {
    file: Box<dyn DiskFile>,
    offset: u64,
}

impl FileCursor {
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Self> {
        Ok(Self { file: disk.open_to_read(path)?, offset: 0 })
    }
}

impl io::Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, buffer).map_err(|error| error.source)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// Reads a whole file.
///
/// # Errors
/// On an I/O error.
pub fn read_all(file: &dyn DiskFile, path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_into(file, path, &mut bytes)?;
    Ok(bytes)
}

/// Like [`read_all`], but replaces the content of `bytes`. Reusing the memory for many large files saves page faults.
///
/// # Errors
/// When disk I/O fails.
pub fn read_into(file: &dyn DiskFile, path: &Path, bytes: &mut Vec<u8>) -> Result<()> {
    let len = usize::try_from(file.len()?)
        .map_err(|_| DiskError::new("read", path, io::Error::from(io::ErrorKind::FileTooLarge)))?;
    if bytes.len() < len {
        *bytes = vec![0; len];
    }
    let read = file.read_at(0, &mut bytes[..len])?;
    bytes.truncate(read);
    Ok(())
}

/// The real file system.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

#[derive(Debug)]
struct RealFile {
    file: File,
    path: PathBuf,
}

/// Maximum size of one write when a new file is preallocated, in bytes. Newer kernels keep each write as one unit of
/// the page cache (a folio), and a later small write makes that whole folio dirty.
const ZEROS: usize = 16 << 10;
/// A large file is synced after this many bytes. Syncing 64 MiB at once stalls WAL syncs for about 90 ms.
pub(crate) const SYNC_EVERY_BYTES: u64 = 1 << 20;
/// Removed files of at least this size are freed on a background thread, so that WAL writes are not delayed.
const SLOW_TO_FREE_BYTES: u64 = 32 << 20;

/// The file in a directory that sets space aside for its next large file.
const RESERVE: &str = ".reserve";
const MIN_RESERVE_BYTES: u64 = 1 << 20;

fn reserve_beside(path: &Path) -> Reserve {
    Reserve(path.with_file_name(RESERVE))
}

impl RealDisk {
    /// Preallocates a new file by writing zeros. With `fallocate` instead, the first fdatasync after a write to a block
    /// would also have to convert the unwritten extent and write the file system's journal.
    fn fill(file: &File, len: u64) -> io::Result<()> {
        let zeros = vec![0; ZEROS];
        let mut offset = 0;
        while offset < len {
            let chunk = usize::try_from(len - offset).unwrap_or(ZEROS).min(ZEROS);
            file.write_all_at(&zeros[..chunk], offset)?;
            offset += chunk as u64;
            if offset.is_multiple_of(SYNC_EVERY_BYTES) && offset < len {
                file.sync_data()?;
            }
        }

        Ok(())
    }
}

impl Disk for RealDisk {
    fn create_dir(&self, dir: &Path) -> Result<()> {
        std::fs::create_dir_all(dir).map_err(|source| DiskError::new("create directory", dir, source))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>> {
        let failed = |source| DiskError::new("list", dir, source);
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir).map_err(failed)? {
            // The store's files have UTF-8 names, so other names are skipped.
            if let Ok(name) = entry.map_err(failed)?.file_name().into_string()
                && name != RESERVE
            {
                names.push(name);
            }
        }

        names.sort();
        Ok(names)
    }

    fn create(&self, path: &Path, len: u64) -> Result<Box<dyn DiskFile>> {
        let failed = |source| DiskError::new("create", path, source);
        // A snapshot's size is not known yet. No other small file shares a directory with a reserve, except the end mark.
        let file = if len == 0 || len >= MIN_RESERVE_BYTES {
            reserve_beside(path).create(path)
        } else {
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)
        };
        let file = file.map_err(failed)?;
        if len > 0 {
            Self::fill(&file, len).map_err(failed)?;
            // Syncs the metadata (length and blocks) now, so that later syncs of the file only have to write data.
            file.sync_all().map_err(failed)?;
        }
        Ok(Box::new(RealFile { file, path: path.to_owned() }))
    }

    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(path)
            .map_err(|source| DiskError::new("open", path, source))?;
        Ok(Box::new(RealFile { file, path: path.to_owned() }))
    }

    fn open_to_read(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        let file = File::open(path).map_err(|source| DiskError::new("open", path, source))?;
        Ok(Box::new(RealFile { file, path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        std::fs::rename(from, to).map_err(|source| DiskError::new("rename", from, source))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        // The kernel frees a file when its last link and descriptor are gone, which is slow for a large file.
        let file = File::open(path).ok();
        let size = file.as_ref().and_then(|file| file.metadata().ok());
        let (len, allocated_bytes) = size.map_or((0, 0), |size| (size.len(), size.blocks() * 512));
        std::fs::remove_file(path).map_err(|source| DiskError::new("remove", path, source))?;

        // On a full disk, the reserve takes the freed space before another program does.
        let reserve = reserve_beside(path);
        let free = move || {
            drop(file);
            if allocated_bytes >= MIN_RESERVE_BYTES && reserve.0.exists() {
                reserve.fill(allocated_bytes);
            }
        };
        if len >= SLOW_TO_FREE_BYTES {
            // If the thread cannot be spawned, the file is closed on the current thread.
            let _ = std::thread::Builder::new().name("store-free".to_owned()).spawn(free);
        } else {
            free();
        }
        Ok(())
    }

    fn reserve_like(&self, path: &Path, bytes: u64) {
        reserve_beside(path).fill(bytes.max(MIN_RESERVE_BYTES));
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(|source| DiskError::new("sync directory", dir, source))
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> Result<u64> {
        Ok(self.file.metadata().map_err(|source| DiskError::new("stat", &self.path, source))?.len())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.file.write_all_at(bytes, offset).map_err(|source| DiskError::new("write", &self.path, source))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => return Err(DiskError::new("read", &self.path, source)),
            }
        }

        Ok(done)
    }

    fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(|source| DiskError::new("sync", &self.path, source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_preallocated_and_unlinked_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large");
        let len = SLOW_TO_FREE_BYTES + 5;
        assert_eq!(RealDisk.create(&path, len).unwrap().len().unwrap(), len);
        RealDisk.remove(&path).unwrap();
        assert!(RealDisk.list(dir.path()).unwrap().is_empty() && RealDisk.remove(&path).is_err());
    }

    #[test]
    fn a_reused_buffer_has_only_the_last_file() {
        let (dir, mut bytes) = (tempfile::tempdir().unwrap(), Vec::new());
        for content in ["long text", "short", "", "the longest text"] {
            let path = dir.path().join("file");
            std::fs::write(&path, content).unwrap();
            read_into(&*RealDisk.open(&path).unwrap(), &path, &mut bytes).unwrap();
            assert_eq!(bytes, content.as_bytes());
        }
    }
}
