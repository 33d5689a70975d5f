//! Builds a new tree from entries, for restores.

use crate::content::{self, BLOCK_BYTES, Underneath};
use crate::entry::{Entry, LinkGroups};
use crate::error::{Context, Error, invalid};
use crate::target::Target;
use crate::{attributes, handle};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Builds a tree from untrusted entries, which come in the order of a walk.
pub struct Builder {
    root: OwnedFd,
    target: Target,
    links: LinkGroups,
    block: Vec<u8>,
}

impl Builder {
    /// `root` is an empty directory.
    pub fn new(root: &Path) -> Result<Builder, Error> {
        let shown = root.as_os_str().as_bytes();
        let root = handle::open_root(root)?;
        if !handle::names(&root).at("list", shown)?.is_empty() {
            return Err(invalid("the directory must be empty")).at("build a tree in", shown);
        }
        let block = Vec::with_capacity(BLOCK_BYTES as usize);
        Ok(Builder { target: Target::new(&root)?, root, links: LinkGroups::default(), block })
    }

    /// Makes an entry with its path, kind and attributes. A regular file gets all of `content`, with holes for pages
    /// of zeros. Entries with one `inode` and several `links` become hard links. Only the first reads `content`.
    pub fn add(&mut self, entry: &Entry, content: &mut dyn Read) -> Result<(), Error> {
        if let Some(first) = self.links.earlier_name(entry) {
            return self.target.link(&entry.path, &first);
        }
        let Some(file) = self.target.create(entry)? else { return Ok(()) };
        self.fill(&file, content).at("write", &entry.path)?;
        attributes::set(&file, &entry.attributes).at("set the attributes of", &entry.path)
    }

    /// Sets the attributes of the open directories, and syncs the file system.
    pub fn finish(self) -> Result<(), Error> {
        self.target.finish()?;
        handle::sync_file_system(&self.root)
    }

    fn fill(&mut self, file: &File, content: &mut dyn Read) -> io::Result<()> {
        let mut size = 0;
        loop {
            self.block.clear();
            let length = (&mut *content).take(BLOCK_BYTES).read_to_end(&mut self.block)? as u64;
            content::write_sparse(file, size, &self.block, Underneath::Hole)?;
            size += length;
            if length < BLOCK_BYTES {
                return file.set_len(size);
            }
        }
    }
}
