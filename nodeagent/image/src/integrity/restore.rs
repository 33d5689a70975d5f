//! Makes a damaged layer equal to a freshly unpacked copy, while containers use it.
//!
//! A container's overlay mount holds on to the inodes that it has seen. So the repair keeps every inode that it can,
//! and overwrites a damaged file where it is: running containers then read the good content too. Intact files are not
//! written. An interrupted repair leaves the layer damaged, and the next one completes it.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};
use minipod_scrub::{Pass, is_damage};
use nix::sys::stat::{FileStat, SFlag};

use super::checksums::Checksums;
use super::fingerprint::{ContentChecksums, Fingerprinter, full_path};
use crate::tree::{Dir, EntryKind, copy_meta, file_type, is_blocked, join};

/// Restores `fs` in the directory `layer` from the one in `good`, which has these checksums. Returns the first entry
/// that differed. The caller flushes the file system.
pub(crate) fn restore(layer: &Path, good: &Path, checksums: &Checksums) -> Result<Option<PathBuf>, FileError> {
    let top = layer.join("fs");
    let good_top = good.join("fs");
    let pass = Pass::unlimited();
    let fingerprinter = Fingerprinter { pass: &pass, known: ContentChecksums::new() };
    let mut repair = Repair { checksums, fingerprinter, first_change: None };

    match repair.restore_tree(&top, &good_top) {
        Ok(()) => Ok(repair.first_change.map(|path| full_path(&top, &path))),
        Err(error) if is_damage(&error) || is_blocked(&error) => replace_tree(&top, &good_top).map(|()| Some(top)),
        Err(error) => Err(file_error("repair", &top)(error)),
    }
}

/// For a tree with an unreadable directory. Running containers keep the old tree, which is removed with the layer.
fn replace_tree(top: &Path, good_top: &Path) -> Result<(), FileError> {
    let mut names = (0..u32::MAX).map(|number| top.with_extension(format!("damaged-{number}")));
    let old = names.find(|path| !path.exists()).unwrap_or_default();

    minipod_fs::ignore_absence(std::fs::rename(top, old)).map_err(file_error("move out", top))?;
    std::fs::rename(good_top, top).map_err(file_error("move in", top))
}

struct Repair<'a> {
    checksums: &'a Checksums,
    fingerprinter: Fingerprinter<'a>,
    first_change: Option<Vec<u8>>,
}

/// The same directory in both trees.
struct DirPair<'a> {
    path: &'a [u8],
    live: Dir,
    good: Dir,
}

impl Repair<'_> {
    fn restore_tree(&mut self, top: &Path, good_top: &Path) -> io::Result<()> {
        let live = Dir::top(top)?;
        let good = Dir::top(good_top)?;

        let mut pending = vec![Vec::new()];
        while let Some(path) = pending.pop() {
            let dirs = DirPair { path: &path, live: live.open_any_depth(&path)?, good: good.open_any_depth(&path)? };
            self.restore_dir(&dirs, &mut pending)?;
        }
        Ok(())
    }

    /// Adds the paths of the subdirectories to `pending`.
    fn restore_dir(&mut self, dirs: &DirPair<'_>, pending: &mut Vec<Vec<u8>>) -> io::Result<()> {
        let mut has_changed = !self.checksums.has(self.fingerprinter.of_dir(&dirs.live, dirs.path)?);
        if has_changed {
            self.first_change.get_or_insert_with(|| dirs.path.to_vec());
            remove_surplus(dirs)?;
        }

        for name in dirs.good.names()? {
            let name = name?;
            let path = join(dirs.path, &name);
            if dirs.good.kind_of(&name)? != EntryKind::Dir {
                has_changed |= self.restore_file(dirs, &name, path)?;
                continue;
            }

            if dirs.live.kind_of(&name)? != EntryKind::Dir {
                self.first_change.get_or_insert_with(|| path.clone());
                dirs.live.remove(&name)?;
                dirs.live.make_dir(&name)?;
                has_changed = true;
            }
            pending.push(path);
        }

        if has_changed {
            copy_meta(&dirs.good.to_file()?, &dirs.live.to_file()?)?;
        }
        Ok(())
    }

    /// Returns whether the file had to be changed.
    fn restore_file(&mut self, dirs: &DirPair<'_>, name: &[u8], path: Vec<u8>) -> io::Result<bool> {
        let good_type = file_type(&dirs.good.stat_existing(name)?);
        let live = dirs.live.stat(name)?.filter(|live| file_type(live) == good_type);

        let mut is_restored = false;
        if let Some(live) = live {
            if self.is_intact(dirs, name, &path, &live)? {
                return Ok(false);
            }

            self.fingerprinter.known.remove(&live.st_ino);
            // The kernel refuses to write to a program that runs from this inode, and the disk may refuse too.
            is_restored = good_type == SFlag::S_IFREG && overwrite(dirs, name).is_ok();
        }

        if !is_restored {
            dirs.live.remove(name)?;
            dirs.live.make_link(name, &dirs.good, name)?;
        }

        self.first_change.get_or_insert(path);
        Ok(true)
    }

    fn is_intact(&mut self, dirs: &DirPair<'_>, name: &[u8], path: &[u8], stat: &FileStat) -> io::Result<bool> {
        match self.fingerprinter.of_file(&dirs.live, name, path, stat) {
            Ok(fingerprint) => Ok(self.checksums.has(fingerprint)),
            Err(error) if is_damage(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn remove_surplus(dirs: &DirPair<'_>) -> io::Result<()> {
    for name in dirs.live.names()? {
        let name = name?;
        if dirs.good.kind_of(&name)? == EntryKind::Nothing {
            dirs.live.remove(&name)?;
        }
    }
    Ok(())
}

/// The file is not truncated first, because that would kill the processes that have mapped it.
fn overwrite(dirs: &DirPair<'_>, name: &[u8]) -> io::Result<()> {
    let mut good: File = dirs.good.open_file(name)?;
    let mut live = dirs.live.open_file_for_writing(name)?;

    let bytes = io::copy(&mut good, &mut live)?;
    live.set_len(bytes)?;
    copy_meta(&good, &live)
}
