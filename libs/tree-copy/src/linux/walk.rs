//! Safely walks a directory tree that another process may be modifying.

use super::attributes;
use super::handle::{self, file_type};
use crate::entry::{Entry, FileKind, FileState, MAX_DEPTH, Timestamp};
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, AtFlags, FileType, OFlags, Stat};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

/// The entries of a tree: the root first, then in the order of [`compare_paths`](crate::compare_paths).
///
/// It follows no symbolic link, and leaves out files that vanish. A mount point in the tree is an error.
pub struct Walker {
    /// The root, until `next` has returned it.
    root: Option<OwnedFd>,
    has_begun: bool,
    device: u64,
    levels: Vec<Level>,
    path: Vec<u8>,
    name: Vec<u8>,
    /// The regular file that `next` has just returned.
    file: Option<OwnedFd>,
    data_bytes: u64,
}

struct Level {
    directory: OwnedFd,
    path_bytes: usize,
    names: std::vec::IntoIter<Vec<u8>>,
}

impl Walker {
    /// Starts at `root`, which may be a symbolic link to a directory.
    pub fn new(root: &Path) -> Result<Walker, Error> {
        Walker::at(&handle::open_root(root)?)
    }

    pub(crate) fn at(root: &OwnedFd) -> Result<Walker, Error> {
        let device = fs::fstat(root).at("inspect", b"")?.st_dev;
        let root = Some(root.try_clone().at("open", b"")?);
        Ok(Walker {
            root,
            has_begun: false,
            device,
            levels: Vec::new(),
            path: Vec::new(),
            name: Vec::new(),
            file: None,
            data_bytes: 0,
        })
    }

    /// Opens the regular file that `next` has just returned. Returns `None` if it was deleted, or `entry` is another
    /// file.
    pub fn open(&self, entry: &Entry) -> Result<Option<File>, Error> {
        let Some(file) = &self.file else { return Ok(None) };
        let stat = fs::fstat(file).at("inspect", &entry.path)?;
        if stat.st_ino != entry.inode || stat.st_nlink == 0 {
            return Ok(None);
        }
        handle::reopen(file, OFlags::RDONLY).map(Some).at("open", &entry.path)
    }

    /// The size of the last entry, excluding holes.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Moves to the next entry without inspecting it. Returns false when the walk is done.
    ///
    /// The walk enters a directory only if [`Walker::entry`] reads it. `next` combines both calls.
    pub fn advance(&mut self) -> bool {
        self.file = None;
        if !std::mem::replace(&mut self.has_begun, true) {
            return true;
        }

        while let Some(level) = self.levels.last_mut() {
            let Some(name) = level.names.next() else {
                self.levels.pop();
                continue;
            };

            self.path.truncate(level.path_bytes);
            if !self.path.is_empty() {
                self.path.push(b'/');
            }

            self.path.extend_from_slice(&name);
            self.name = name;
            return true;
        }

        false
    }

    /// The path of the current entry.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// The state of the current entry, with one system call. `None` if it was deleted or is the root.
    pub fn state(&self) -> Result<Option<FileState>, Error> {
        let Some(level) = self.levels.last() else { return Ok(None) };
        let stat = match fs::statat(&level.directory, &self.name[..], AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(None),
            stat => stat.at("inspect", &self.path)?,
        };
        let mtime = Timestamp { seconds: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 };
        Ok(Some(FileState::new(stat.st_ino, size(&stat), mtime, ctime(&stat))))
    }

    /// Reads the current entry. Call it at most once, and after [`Walker::state`]. `None` if it was deleted.
    pub fn entry(&mut self) -> Result<Option<Entry>, Error> {
        let handle = match self.levels.last() {
            Some(level) => handle::open_child(&level.directory, &self.name).at("read", &self.path)?,
            None => self.root.take(),
        };
        handle.map(|handle| self.visit(handle)).transpose().at("read", &self.path)
    }

    fn visit(&mut self, handle: OwnedFd) -> io::Result<Entry> {
        if self.levels.len() > MAX_DEPTH {
            return Err(invalid(format!("it is too deep; the limit is {MAX_DEPTH} levels")));
        }

        // The ctime is read first, so that every change after it shows in the next walk.
        let stat = fs::fstat(&handle)?;
        let kind = kind(&handle, &stat)?;
        let entry = Entry {
            path: self.path.clone(),
            attributes: attributes::read(&handle, &stat)?,
            size: size(&stat),
            inode: stat.st_ino,
            links: handle::link_count(&stat),
            ctime: ctime(&stat),
            kind,
        };

        self.data_bytes = handle::data_bytes(&stat);
        match entry.kind {
            // A btrfs subvolume is not a mount, but its inode numbers can collide with those of the tree.
            FileKind::Directory if stat.st_dev != self.device => return Err(handle::other_file_system()),
            FileKind::Directory => {
                let names = handle::names(&handle)?.into_iter();
                self.levels.push(Level { directory: handle, path_bytes: self.path.len(), names });
            }
            FileKind::File => self.file = Some(handle),
            _ => {}
        }

        Ok(entry)
    }
}

impl Iterator for Walker {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.advance() {
            if let Some(entry) = self.entry().transpose() {
                return Some(entry);
            }
        }
        None
    }
}

fn size(stat: &Stat) -> u64 {
    if file_type(stat) == FileType::RegularFile { stat.st_size as u64 } else { 0 }
}

fn ctime(stat: &Stat) -> Timestamp {
    Timestamp { seconds: stat.st_ctime, nanos: stat.st_ctime_nsec as u32 }
}

fn kind(handle: &OwnedFd, stat: &Stat) -> io::Result<FileKind> {
    Ok(match file_type(stat) {
        FileType::Directory => FileKind::Directory,
        FileType::RegularFile => FileKind::File,
        FileType::Symlink => FileKind::Symlink(fs::readlinkat(handle, "", Vec::new())?.into_bytes()),
        FileType::Fifo => FileKind::Fifo,
        FileType::Socket => FileKind::Socket,
        FileType::CharacterDevice => FileKind::CharDevice(stat.st_rdev),
        FileType::BlockDevice => FileKind::BlockDevice(stat.st_rdev),
        FileType::Unknown => return Err(invalid("its type is unknown")),
    })
}
