//! Computes the *fingerprint* of each entry of an unpacked layer: a 64-bit hash of its path, type, mode, owner,
//! extended attributes and content. A directory's content is the set of its names, so a missing file changes its
//! parent's fingerprint. Times are left out.
//!
//! File content is summed with CRC-32. It only has to reveal accidents, and costs little beside decompression.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use flate2::CrcWriter;
use minipod_fs::{FileError, file_error};
use minipod_scrub::Pass;
use nix::sys::stat::{FileStat, SFlag, fstat};
use sha2::{Digest as _, Sha256};

use crate::tree::{Dir, file_type, join, layer_xattrs};

/// What listing a directory costs of a scrub's read budget.
const DIRECTORY_COST_BYTES: u64 = 4096;

/// The CRC-32 of files that need not be read again, by inode number.
pub(crate) type ContentChecksums = HashMap<u64, u32>;

/// Fills a new file, and notes its checksum. Returns the number of bytes.
pub(crate) fn copy_with_checksum(
    content: &mut impl Read,
    file: &File,
    known: &mut ContentChecksums,
) -> io::Result<u64> {
    let (bytes, checksum) = copy_summing(content, file)?;
    known.insert(file.metadata()?.ino(), checksum);
    Ok(bytes)
}

fn copy_summing(from: &mut impl Read, to: impl Write) -> io::Result<(u64, u32)> {
    let mut summing = CrcWriter::new(to);
    let bytes = io::copy(from, &mut summing)?;
    Ok((bytes, summing.crc().sum()))
}

/// Computes the fingerprints of one layer.
pub(super) struct Fingerprinter<'a> {
    pub(super) pass: &'a Pass,
    /// Files with several names are added, because busybox has hundreds of them.
    pub(super) known: ContentChecksums,
}

impl Fingerprinter<'_> {
    /// Passes the fingerprint of every entry below `top` to `visit`. The error has the entry at which the walk stopped.
    pub(super) fn walk(&mut self, top: &Path, mut visit: impl FnMut(u64) -> io::Result<()>) -> Result<(), FileError> {
        let top_dir = Dir::top(top).map_err(file_error("open", top))?;
        let error_at = |path: &[u8], source| FileError { operation: "read", path: full_path(top, path), source };

        let mut pending = vec![Vec::new()];
        while let Some(dir_path) = pending.pop() {
            let dir_error = |source| error_at(&dir_path, source);
            let dir = top_dir.open_any_depth(&dir_path).map_err(dir_error)?;
            self.of_dir(&dir, &dir_path).and_then(&mut visit).map_err(dir_error)?;

            for name in dir.names().map_err(dir_error)? {
                let name = name.map_err(dir_error)?;
                let path = join(&dir_path, &name);
                let entry_error = |source| error_at(&path, source);

                let stat = dir.stat_existing(&name).map_err(entry_error)?;
                if file_type(&stat) == SFlag::S_IFDIR {
                    pending.push(path);
                } else {
                    self.of_file(&dir, &name, &path, &stat).and_then(&mut visit).map_err(entry_error)?;
                }
            }
        }

        Ok(())
    }

    pub(super) fn of_dir(&self, dir: &Dir, path: &[u8]) -> io::Result<u64> {
        self.pass.account(DIRECTORY_COST_BYTES);

        // A sum does not depend on the order in which the file system lists the names.
        let mut names: u64 = 0;
        for name in dir.names()? {
            names = names.wrapping_add(shorten(Sha256::new_with_prefix(name?)));
        }

        let file = dir.to_file()?;
        let mut hash = hash_of_inode(path, &fstat(&file)?);
        add_xattrs(&mut hash, &file)?;
        hash.update(names.to_le_bytes());
        Ok(shorten(hash))
    }

    /// The fingerprint of anything but a directory.
    pub(super) fn of_file(&mut self, dir: &Dir, name: &[u8], path: &[u8], stat: &FileStat) -> io::Result<u64> {
        let mut hash = hash_of_inode(path, stat);
        match file_type(stat) {
            SFlag::S_IFREG => {
                let file = dir.open_file(name)?;
                add_xattrs(&mut hash, &file)?;
                hash.update(stat.st_size.to_le_bytes());
                hash.update(self.content_checksum(file, stat)?.to_le_bytes());
            }
            SFlag::S_IFLNK => hash.update(dir.read_link(name)?.unwrap_or_default().as_bytes()),
            _ => hash.update(stat.st_rdev.to_le_bytes()),
        }
        Ok(shorten(hash))
    }

    fn content_checksum(&mut self, file: File, stat: &FileStat) -> io::Result<u32> {
        if let Some(checksum) = self.known.get(&stat.st_ino) {
            return Ok(*checksum);
        }

        let (_, checksum) = copy_summing(&mut self.pass.reader(file), io::sink())?;
        if stat.st_nlink > 1 {
            self.known.insert(stat.st_ino, checksum);
        }
        Ok(checksum)
    }
}

/// The path of a layer's entry on the node.
pub(super) fn full_path(top: &Path, path: &[u8]) -> PathBuf {
    if path.is_empty() { top.to_owned() } else { top.join(OsStr::from_bytes(path)) }
}

fn hash_of_inode(path: &[u8], stat: &FileStat) -> Sha256 {
    let mut hash = Sha256::new();
    add_field(&mut hash, path);
    for number in [stat.st_mode, stat.st_uid, stat.st_gid] {
        hash.update(number.to_le_bytes());
    }
    hash
}

fn add_xattrs(hash: &mut Sha256, file: &File) -> io::Result<()> {
    for (name, value) in layer_xattrs(file)? {
        add_field(hash, name.as_bytes());
        add_field(hash, &value);
    }
    Ok(())
}

fn add_field(hash: &mut Sha256, bytes: &[u8]) {
    hash.update((bytes.len() as u64).to_le_bytes());
    hash.update(bytes);
}

fn shorten(hash: Sha256) -> u64 {
    hash.finalize().first_chunk().copied().map_or(0, u64::from_le_bytes)
}
