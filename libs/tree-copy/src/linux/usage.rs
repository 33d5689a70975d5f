//! Measures the disk usage of a directory tree.

use super::handle;
use crate::entry::MAX_DEPTH;
use crate::error::{Context, Error};
use rustix::fs::{self, AtFlags, Dir, FileType, OFlags};
use rustix::io::Errno;
use std::collections::HashSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The amount of data in a tree.
#[derive(Clone, Copy, Default, Debug)]
pub struct Usage {
    /// The total size of regular files, without holes. An inode with several hard links counts once.
    pub bytes: u64,
    /// The number of non-directory entries.
    pub files: u64,
    /// The newest modification time of an entry, in seconds since the Unix epoch. 0 if there is none.
    pub modified_seconds: i64,
    /// False if the time ran out or the tree is too deep. The totals are then lower bounds.
    pub is_complete: bool,
}

/// Measures a tree for at most `limit`, without opening its files.
pub fn measure(root: &Path, limit: Duration) -> Result<Usage, Error> {
    let directory = handle::open_root(root)?;
    handle::reopen(directory, OFlags::RDONLY)
        .and_then(|opened| count(Dir::new(opened)?, limit))
        .at("measure", root.as_os_str().as_bytes())
}

fn count(root: Dir, limit: Duration) -> io::Result<Usage> {
    let start = Instant::now();
    let mut usage = Usage { is_complete: true, ..Usage::default() };
    let mut linked_inodes = HashSet::new();
    let mut levels = vec![root];
    while let Some(level) = levels.last_mut() {
        let Some(entry) = level.next().transpose()? else {
            levels.pop();
            continue;
        };

        let name = entry.file_name().to_bytes();
        if name == b"." || name == b".." {
            continue;
        }
        if start.elapsed() >= limit {
            return Ok(Usage { is_complete: false, ..usage });
        }

        let stat = match fs::statat(level.fd()?, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => continue,
            other => other?,
        };
        usage.modified_seconds = usage.modified_seconds.max(stat.st_mtime);
        if handle::file_type(&stat) != FileType::Directory {
            usage.files += 1;
            if stat.st_nlink < 2 || linked_inodes.insert(stat.st_ino) {
                usage.bytes += handle::data_bytes(&stat);
            }
            continue;
        }

        let Some(child) = handle::open_child(level.fd()?, name)? else { continue };
        if levels.len() > MAX_DEPTH {
            usage.is_complete = false;
        } else if handle::file_type(&fs::fstat(&child)?) == FileType::Directory {
            levels.push(Dir::new(handle::reopen(child, OFlags::RDONLY)?)?);
        }
    }

    Ok(usage)
}
