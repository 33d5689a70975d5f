//! Adds a directory or a file to a tree that others may be using, and overwrites nothing.
//!
//! The new entry is written to `.minipod-import/tree` in the tree's root, because a rename cannot leave a btrfs
//! subvolume. It then gets its place with one rename, unless it is merged into an existing directory.

use super::attributes;
use super::directory::{OpenDirectory, is_directory, provide_child, provide_private_child};
use super::handle;
use super::target::{existing, remove_all, split};
use crate::entry::MAX_DEPTH;
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, Mode, RenameFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

const WORK: &[u8] = b".minipod-import";
const TREE: &[u8] = b"tree";
/// The mode of the directories that lead to an entry.
const PARENT_MODE: Mode = Mode::from_raw_mode(0o755);

/// An entry that is being written.
#[derive(Debug)]
pub struct Addition {
    root: OwnedFd,
    work: OwnedFd,
    tree: OpenDirectory,
}

impl Addition {
    /// Whether the tree at `root` has anything but an empty directory at `path`. An empty `path` is the root.
    pub fn is_taken(root: &Path, path: &[u8]) -> Result<bool, Error> {
        has_data(handle::open_root(root)?, path).at("inspect", path)
    }

    /// Begins an addition to the tree at `root`, or continues an interrupted one.
    pub fn begin(root: &Path) -> Result<Addition, Error> {
        let root = handle::open_root(root)?;
        let work = provide_private_child(&root, WORK).at("create", WORK)?;
        let tree = OpenDirectory(provide_child(&work, TREE, Mode::RWXU).at("create a directory in", WORK)?);
        Ok(Addition { root, work, tree })
    }

    /// The directory to write to.
    pub fn root(&self) -> PathBuf {
        self.tree.path()
    }

    /// Moves the written directory to `path`, or only its entry `file_name` if that is not empty.
    pub fn commit(self, path: &[u8], file_name: &[u8]) -> Result<(), Error> {
        let placed = if path.is_empty() { self.merge_into_root() } else { self.place_at(path, file_name) };
        placed.at("add", path)?;

        remove_all(&self.root, WORK, 0).at("remove", WORK)?;
        handle::sync_file_system(&self.root)
    }

    fn merge_into_root(&self) -> io::Result<()> {
        let wanted = attributes::read(&self.tree.0, &fs::fstat(&self.tree.0)?)?;
        merge(&self.tree.0, &self.root, 0)?;
        attributes::set(&self.root, &wanted)
    }

    fn place_at(&self, path: &[u8], file_name: &[u8]) -> io::Result<()> {
        let mut names = split(path)?;
        let name = names.pop().unwrap_or_default();
        let mut parent = self.root.try_clone()?;
        for step in names {
            parent = provide_child(&parent, step, PARENT_MODE)?;
        }

        if file_name.is_empty() {
            return place((&self.work, TREE), (&parent, name), 0);
        }
        if split(file_name)?.len() != 1 {
            return Err(invalid("the name of a file has no slash"));
        }
        place((&self.tree.0, file_name), (&parent, name), 0)
    }
}

fn has_data(root: OwnedFd, path: &[u8]) -> io::Result<bool> {
    if path.is_empty() {
        // The entries of an interrupted merge do not count.
        let names = handle::names(&root)?;
        return Ok(!names.is_empty() && !names.iter().any(|name| name == WORK));
    }

    let mut found = root;
    for name in split(path)? {
        let Some(child) = handle::open_child(&found, name)? else { return Ok(false) };
        if !is_directory(&child)? {
            return Ok(true);
        }
        found = child;
    }

    Ok(!handle::names(&found)?.is_empty())
}

/// Moves a directory entry, each side given by its parent and name. Two directories are merged. In any other conflict
/// the existing entry stays.
fn place(from: (&OwnedFd, &[u8]), to: (&OwnedFd, &[u8]), depth: usize) -> io::Result<()> {
    match fs::renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE) {
        Err(Errno::EXIST) => {}
        renamed => return Ok(renamed?),
    }

    let source = existing(from.0, from.1)?;
    let target = existing(to.0, to.1)?;
    if !is_directory(&source)? || !is_directory(&target)? {
        return Ok(());
    }

    // This replaces a directory only if it is empty.
    match fs::renameat(from.0, from.1, to.0, to.1) {
        Err(Errno::NOTEMPTY | Errno::EXIST) => merge(&source, &target, depth),
        renamed => Ok(renamed?),
    }
}

fn merge(source: &OwnedFd, target: &OwnedFd, depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(invalid(format!("it is too deep; the limit is {MAX_DEPTH} levels")));
    }

    for name in handle::names(source)? {
        place((source, &name), (target, &name), depth + 1)?;
    }
    Ok(())
}
