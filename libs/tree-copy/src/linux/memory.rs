//! Remembers a tree between two copies, in files outside of it.
//!
//! ```text
//! DIRECTORY/HASH.index    the tree's last index, so that unchanged files are not read again
//! DIRECTORY/HASH.origin   a hash of the last source, and the digest of the tree that it has left
//! ```
//!
//! Losing these files is safe: the next copy reads everything, and takes the tree for somebody else's.

use super::frame::Digest;
use super::handle;
use super::index::Index;
use super::receiver::rescan;
use crate::error::{Context, Error};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A tree is forgotten this long after its last copy.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
const INDEX: &str = "index";
const ORIGIN: &str = "origin";
/// Takes the place of the digest while a copy changes the tree.
const UNFINISHED: Digest = [0; 32];

/// What is known about one tree.
#[derive(Debug)]
pub struct Memory {
    directory: PathBuf,
    /// `None` if nothing is remembered.
    name: Option<String>,
}

/// What a tree contains, as seen by a copy from some origin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    /// Nothing.
    Empty,
    /// Exactly what the last copy from this origin has left.
    Copied,
    /// [`Memory::mark_unfinished`] was called for this origin, and no copy has been completed since.
    Unfinished,
    /// Anything else.
    Other,
}

impl Memory {
    /// The memory of the tree that `key` identifies. Creates `directory`, and deletes its outdated files.
    pub fn open(directory: &Path, key: &str) -> Result<Memory, Error> {
        let shown = directory.as_os_str().as_bytes();
        DirBuilder::new().recursive(true).mode(0o700).create(directory).at("create", shown)?;

        for entry in fs::read_dir(directory).at("list", shown)?.flatten() {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > LIFETIME)) {
                // Another process may be deleting it too.
                let _ = fs::remove_file(entry.path());
            }
        }

        Ok(Memory { directory: directory.to_owned(), name: Some(blake3::hash(key.as_bytes()).to_hex().to_string()) })
    }

    /// A memory that keeps nothing, for a machine that cannot write. It uses only anonymous files in `scratch`.
    pub fn transient(scratch: &Path) -> Memory {
        Memory { directory: scratch.to_owned(), name: None }
    }

    /// Compares the tree at `root` with the result of the last copy. It reads only the files that may have changed.
    pub fn examine(&self, root: &Path, origin: &str) -> Result<Content, Error> {
        let root = handle::open_root(root)?;
        let saved = self.path(ORIGIN).and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let digest = saved.strip_prefix(blake3::hash(origin.as_bytes()).as_bytes());
        if digest == Some(&UNFINISHED[..]) {
            return Ok(Content::Unfinished);
        }
        if handle::names(&root).at("list", b"")?.is_empty() {
            return Ok(Content::Empty);
        }

        let Some(digest) = digest else { return Ok(Content::Other) };
        let known = self.index().map_or_else(|| Index::empty(&self.directory), Ok)?;
        let present = rescan(&root, &self.directory, known)?;
        Ok(if present.digest == digest { Content::Copied } else { Content::Other })
    }

    /// Records that a copy from `origin` begins to change the tree.
    pub fn mark_unfinished(&self, origin: &str) -> Result<(), Error> {
        self.save_origin(origin, &UNFINISHED)
    }

    pub(crate) fn scratch(&self) -> &Path {
        &self.directory
    }

    /// `None` if the index is missing or damaged.
    pub(crate) fn index(&self) -> Option<Index> {
        Index::load(File::open(self.path(INDEX)?).ok()?, &self.directory).ok()
    }

    pub(crate) fn save_index(&self, index: Index) -> Result<(), Error> {
        self.replace(INDEX, |file| index.save(file))
    }

    pub(crate) fn save_origin(&self, origin: &str, digest: &Digest) -> Result<(), Error> {
        let content = [*blake3::hash(origin.as_bytes()).as_bytes(), *digest];
        self.replace(ORIGIN, |file| file.write_all(content.as_flattened()))
    }

    fn path(&self, extension: &str) -> Option<PathBuf> {
        Some(self.directory.join(format!("{}.{extension}", self.name.as_ref()?)))
    }

    fn replace(&self, extension: &str, write: impl FnOnce(&mut File) -> io::Result<()>) -> Result<(), Error> {
        let Some(path) = self.path(extension) else { return Ok(()) };
        let new_path = path.with_added_extension(format!("{}.{:?}", std::process::id(), std::thread::current().id()));

        let replaced = File::create(&new_path).and_then(|mut file| {
            write(&mut file)?;
            file.sync_all()?;
            fs::rename(&new_path, &path)
        });
        replaced.at("write", path.as_os_str().as_bytes())
    }
}
