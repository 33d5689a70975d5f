//! Builds a new directory tree from a sequence of entries, to restore a backup.

use super::content::{self, BLOCK_BYTES, ExistingContent, PAGE_BYTES};
use super::target::Target;
use super::{attributes, handle};
use crate::entry::{Entry, LinkGroups};
use crate::error::{Context, Error, invalid};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Builds a tree from untrusted entries, which come in depth-first order.
pub struct Builder {
    root: OwnedFd,
    target: Target,
    links: LinkGroups,
}

impl Builder {
    /// `root` is an empty directory.
    pub fn new(root: &Path) -> Result<Builder, Error> {
        let shown = root.as_os_str().as_bytes();
        let root = handle::open_root(root)?;
        if !handle::names(&root).at("list", shown)?.is_empty() {
            return Err(invalid("the directory must be empty")).at("build a tree in", shown);
        }
        Ok(Builder { target: Target::new(&root)?, root, links: LinkGroups::default() })
    }

    /// Creates an entry with its path, kind and attributes, and returns a regular file for the caller to fill. Entries
    /// with the same `inode` and several `links` become hard links, and only the first is returned.
    pub fn add<'a>(&mut self, entry: &'a Entry) -> Result<Option<NewFile<'a>>, Error> {
        if let Some(first) = self.links.earlier_name(entry) {
            return self.target.link(&entry.path, &first).map(|()| None);
        }
        Ok(self.target.create(entry)?.map(|file| NewFile { file, entry, size: 0 }))
    }

    /// Sets the attributes of the open directories, and syncs the file system.
    pub fn finish(self) -> Result<(), Error> {
        self.target.finish()?;
        handle::sync_file_system(&self.root)
    }
}

/// A new regular file that is written sequentially.
#[derive(Debug)]
pub struct NewFile<'a> {
    file: File,
    entry: &'a Entry,
    size: u64,
}

impl NewFile<'_> {
    /// Appends bytes. Pages of zeros become holes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let to_next_page = PAGE_BYTES - (self.size % PAGE_BYTES as u64) as usize;
        let (head, rest) = bytes.split_at(bytes.len().min(to_next_page % PAGE_BYTES));
        for part in std::iter::once(head).chain(rest.chunks(BLOCK_BYTES as usize)) {
            content::write_sparse(&self.file, self.size, part, ExistingContent::Hole).at("write", &self.entry.path)?;
            self.size += part.len() as u64;
        }
        Ok(())
    }

    /// Appends a hole.
    pub fn skip(&mut self, bytes: u64) {
        self.size += bytes;
    }

    /// Sets the file's size and attributes.
    pub fn finish(self) -> Result<(), Error> {
        self.file.set_len(self.size).at("write", &self.entry.path)?;
        attributes::set(&self.file, &self.entry.attributes).at("set the attributes of", &self.entry.path)
    }
}
