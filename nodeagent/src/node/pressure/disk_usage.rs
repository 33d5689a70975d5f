//! Measures the disk usage of a directory. Containers may change the directory at the same time, so the measurement
//! never follows symlinks or crosses file systems, and skips files that disappear.

use std::collections::HashSet;
use std::path::Path;

use nix::dir::Dir;
use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::{Mode, SFlag, fstat, fstatat};

/// Maximum depth of the directories to measure. Deeper files do not count. The measurement keeps one open directory for
/// each level, and so this also limits its open files.
const MAX_DEPTH: usize = 256;

/// The disk usage of a set of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The allocated size on disk.
    pub bytes: u64,
    /// Number of files, directories and symbolic links.
    pub inodes: u64,
}

impl Usage {
    /// The sum of `self` and `other`.
    #[must_use]
    pub fn and(self, other: Usage) -> Usage {
        Usage { bytes: self.bytes.saturating_add(other.bytes), inodes: self.inodes.saturating_add(other.inodes) }
    }
}

/// Measures the directory `path` and everything below it. Returns zeros if there is no such directory.
#[must_use]
pub fn measure(path: &Path) -> Usage {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let Ok(root) = Dir::open(path, flags, Mode::empty()) else { return Usage::default() };
    let Ok(root_stat) = fstat(&root) else { return Usage::default() };
    let mut walk = Walk { device: root_stat.st_dev, counted_inodes: HashSet::new(), total: Usage::default() };
    walk.count(&root_stat);
    walk.descend(root, 0);
    walk.total
}

struct Walk {
    device: u64,
    /// The inode numbers of files that have several hard links and were already counted.
    counted_inodes: HashSet<u64>,
    total: Usage,
}

impl Walk {
    fn count(&mut self, stat: &nix::sys::stat::FileStat) {
        if stat.st_nlink > 1 && !is_dir(stat) && !self.counted_inodes.insert(stat.st_ino) {
            return;
        }
        let bytes = u64::try_from(stat.st_blocks).unwrap_or(0).saturating_mul(512);
        self.total = self.total.and(Usage { bytes, inodes: 1 });
    }

    fn descend(&mut self, mut dir: Dir, depth: usize) {
        // On a failed disk, the listing repeats its error for ever.
        let names: Vec<_> = dir.iter().map_while(Result::ok).map(|entry| entry.file_name().to_owned()).collect();
        for name in names.iter().filter(|name| !matches!(name.to_bytes(), b"." | b"..")) {
            let Ok(stat) = fstatat(&dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW) else { continue };
            if stat.st_dev != self.device {
                continue;
            }

            self.count(&stat);
            if is_dir(&stat) && depth < MAX_DEPTH {
                let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                if let Ok(subdirectory) = Dir::openat(&dir, name.as_c_str(), flags, Mode::empty()) {
                    self.descend(subdirectory, depth + 1);
                }
            }
        }
    }
}

fn is_dir(stat: &nix::sys::stat::FileStat) -> bool {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT == SFlag::S_IFDIR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_once_and_only_inside_the_directory() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path_of = |name: &str| dir.path().join(name);
        let empty = measure(dir.path());
        assert_eq!(empty.inodes, 1);

        std::fs::create_dir_all(path_of("a/b")).expect("mkdir");
        std::fs::write(path_of("a/b/file"), vec![7; 300_000]).expect("write");
        std::fs::hard_link(path_of("a/b/file"), path_of("a/again")).expect("link");
        std::os::unix::fs::symlink("/usr", path_of("out")).expect("symlink");

        // A sparse file uses no blocks.
        std::fs::File::create(path_of("hole")).and_then(|file| file.set_len(1 << 30)).expect("hole");
        let full = measure(dir.path());
        assert_eq!(full.inodes, 6, "the directory, a, b, file, out, hole");

        let grown = full.bytes - empty.bytes;
        assert!((300_000..400_000).contains(&grown), "{grown}");
        assert_eq!(measure(&path_of("nothing")), Usage::default());
        assert_eq!(measure(&path_of("out")), Usage::default(), "a link is not followed");
    }

    #[test]
    fn a_deep_tree_aborts_the_walk_without_crashing_the_agent() {
        let dir = tempfile::tempdir().expect("tempdir");
        let deep = (0..1000).fold(dir.path().to_owned(), |path, _| path.join("d"));
        std::fs::create_dir_all(&deep).expect("mkdir");
        let inodes = measure(dir.path()).inodes;
        assert_eq!(inodes, 2 + MAX_DEPTH as u64);
    }
}
