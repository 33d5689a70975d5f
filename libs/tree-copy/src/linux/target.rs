//! Creates and removes files in a destination tree according to untrusted entries that arrive in walk order. Never
//! touches anything outside the root.

use super::attributes;
use super::handle::{self, file_type};
use crate::entry::{Attributes, Entry, FileKind, MAX_DEPTH, compare_paths};
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

/// Only root can access a file until its attributes are set.
const PRIVATE: Mode = Mode::RUSR.union(Mode::WUSR);

pub(crate) struct Target {
    root: Directory,
    /// The stack of open directories below the root, outermost first.
    levels: Vec<Directory>,
    /// The most recent path. The paths of the open directories are its prefixes.
    path: Option<Vec<u8>>,
}

struct Directory {
    handle: OwnedFd,
    path_bytes: usize,
    /// They are set last, because each change in the directory updates its mtime.
    attributes: Option<Attributes>,
}

impl Directory {
    fn close(self, latest_path: &[u8]) -> Result<(), Error> {
        let Some(wanted) = &self.attributes else { return Ok(()) };
        attributes::set(&self.handle, wanted).at("set the attributes of", &latest_path[..self.path_bytes])
    }
}

impl Target {
    pub(crate) fn new(root: &OwnedFd) -> Result<Target, Error> {
        let root = Directory { handle: root.try_clone().at("open", b"")?, path_bytes: 0, attributes: None };
        Ok(Target { root, levels: Vec::new(), path: None })
    }

    /// Creates the entry, replacing whatever is at its path; an existing directory is kept. A regular file is returned
    /// empty, and the caller sets its attributes.
    pub(crate) fn create(&mut self, entry: &Entry) -> Result<Option<File>, Error> {
        if entry.path.is_empty() && entry.kind == FileKind::Directory && self.path.is_none() {
            self.root.attributes = Some(entry.attributes.clone());
            self.path = Some(Vec::new());
            return Ok(None);
        }
        let name = self.enter(&entry.path)?;
        self.create_in_parent(name, entry).at("create", &entry.path)
    }

    /// Opens an existing regular file for in-place updates.
    pub(crate) fn open(&mut self, path: &[u8]) -> Result<File, Error> {
        let name = self.enter(path)?;
        let found = existing(self.parent(), name).at("open", path)?;
        if file_type(&fs::fstat(&found).at("inspect", path)?) != FileType::RegularFile {
            return Err(invalid("it is not a regular file")).at("open", path);
        }
        handle::reopen(found, OFlags::WRONLY).at("open", path)
    }

    /// Hard-links `path` to the earlier path `first`.
    pub(crate) fn link(&mut self, path: &[u8], first: &[u8]) -> Result<(), Error> {
        let name = self.enter(path)?;
        if compare_paths(first, path).is_ge() {
            return Err(invalid("a hard link must name an earlier path")).at("link", path);
        }
        self.link_in_parent(name, first).at("link", path)
    }

    pub(crate) fn remove(&mut self, path: &[u8]) -> Result<(), Error> {
        let name = self.enter(path)?;
        remove_all(self.parent(), name, self.levels.len()).at("remove", path)
    }

    /// Sets the attributes of the open directories.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let path = self.path.unwrap_or_default();
        self.levels.into_iter().rev().chain([self.root]).try_for_each(|directory| directory.close(&path))
    }

    fn parent(&self) -> &OwnedFd {
        &self.levels.last().unwrap_or(&self.root).handle
    }

    /// Checks the path, closes the directories that it is not in, and returns its last component.
    fn enter<'a>(&mut self, path: &'a [u8]) -> Result<&'a [u8], Error> {
        let names = split(path).at("accept", path)?;
        let name = names[names.len() - 1];
        let parent = &path[..(path.len() - name.len()).saturating_sub(1)];
        let latest = self.path.as_deref().unwrap_or_default();
        let depth = names.len() - 1;
        let is_parent_open =
            depth == 0 || self.levels.get(depth - 1).is_some_and(|level| &latest[..level.path_bytes] == parent);
        if !is_parent_open || compare_paths(latest, path).is_ge() {
            return Err(invalid("paths must be sorted, each after its directory")).at("accept", path);
        }

        self.levels.drain(depth..).rev().try_for_each(|directory| directory.close(latest))?;
        self.path = Some(path.to_vec());
        Ok(name)
    }

    fn create_in_parent(&mut self, name: &[u8], entry: &Entry) -> io::Result<Option<File>> {
        let parent = self.parent();
        let stays = entry.kind == FileKind::Directory
            && fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|s| file_type(&s) == FileType::Directory);
        if !stays {
            remove_all(parent, name, self.levels.len())?;
        }

        match &entry.kind {
            FileKind::File => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                return Ok(Some(fs::openat(parent, name, flags, PRIVATE)?.into()));
            }
            FileKind::Directory if stays => {}
            FileKind::Directory => fs::mkdirat(parent, name, Mode::RWXU)?,
            FileKind::Symlink(target) => fs::symlinkat(&target[..], parent, name)?,
            FileKind::Fifo => fs::mknodat(parent, name, FileType::Fifo, PRIVATE, 0)?,
            FileKind::Socket => fs::mknodat(parent, name, FileType::Socket, PRIVATE, 0)?,
            FileKind::CharDevice(number) => fs::mknodat(parent, name, FileType::CharacterDevice, PRIVATE, *number)?,
            FileKind::BlockDevice(number) => fs::mknodat(parent, name, FileType::BlockDevice, PRIVATE, *number)?,
        }

        let handle = existing(parent, name)?;
        if entry.kind == FileKind::Directory {
            let attributes = Some(entry.attributes.clone());
            self.levels.push(Directory { handle, path_bytes: entry.path.len(), attributes });
        } else {
            attributes::set(handle, &entry.attributes)?;
        }

        Ok(None)
    }

    fn link_in_parent(&self, name: &[u8], first: &[u8]) -> io::Result<()> {
        let names = split(first)?;
        let first_name = names[names.len() - 1];
        let mut directory = self.root.handle.try_clone()?;
        for step in &names[..names.len() - 1] {
            // The handle of a symbolic link is not a directory, so the next call fails.
            directory = existing(&directory, step)?;
        }

        let inode = fs::fstat(existing(&directory, first_name)?)?.st_ino;
        // A new link would change the ctime, and the file would be read again.
        if fs::statat(self.parent(), name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|stat| stat.st_ino == inode) {
            return Ok(());
        }

        remove_all(self.parent(), name, self.levels.len())?;
        Ok(fs::linkat(&directory, first_name, self.parent(), name, AtFlags::empty())?)
    }
}

/// Validates a path and splits it into one or more components.
pub(crate) fn split(path: &[u8]) -> io::Result<Vec<&[u8]>> {
    let names: Vec<&[u8]> = path.split(|byte| *byte == b'/').take(MAX_DEPTH + 1).collect();
    if names.len() > MAX_DEPTH {
        return Err(invalid(format!("it is too deep; the limit is {MAX_DEPTH} levels")));
    }
    if names.iter().any(|name| matches!(*name, b"" | b"." | b"..") || name.contains(&0)) {
        return Err(invalid("a path must be relative, without \".\", \"..\", empty names and null bytes"));
    }
    Ok(names)
}

pub(crate) fn existing(directory: &OwnedFd, name: &[u8]) -> io::Result<OwnedFd> {
    handle::open_child(directory, name)?.ok_or_else(|| Errno::NOENT.into())
}

pub(crate) fn remove_all(parent: &OwnedFd, name: &[u8], depth: usize) -> io::Result<()> {
    match fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(Errno::ISDIR) if depth <= MAX_DEPTH => {}
        Err(errno) => return Err(errno.into()),
    }

    let directory = existing(parent, name)?;
    for child in handle::names(&directory)? {
        remove_all(&directory, &child, depth + 1)?;
    }
    Ok(fs::unlinkat(parent, name, AtFlags::REMOVEDIR)?)
}
