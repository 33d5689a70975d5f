//! A small ext4 on a loop device of its own, which a test can unmount or fill.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::NamedTempFile;

use crate::cluster::text;

/// A disk and its mount point. Dropping it unmounts it.
#[derive(Debug)]
pub struct SmallDisk {
    image: NamedTempFile,
    dir: PathBuf,
}

impl SmallDisk {
    /// Mounts a new file system without blocks for root alone. It hides what `dir` has.
    ///
    /// # Panics
    /// When it cannot be made or mounted.
    #[must_use]
    pub fn mount_at(dir: &Path, mebibytes: u64) -> SmallDisk {
        let disk = SmallDisk { image: NamedTempFile::new().expect("a file"), dir: dir.to_owned() };
        disk.image.as_file().set_len(mebibytes << 20).expect("grown");
        run(Command::new("mkfs.ext4").args(["-q", "-m0", "-Jsize=4", "-b4096"]).arg(disk.image.path()));

        disk.mount();
        disk
    }

    /// Mounts the disk again.
    ///
    /// # Panics
    /// When that fails.
    pub fn mount(&self) {
        fs::create_dir_all(&self.dir).expect("created");
        run(Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(self.image.path()).arg(&self.dir));
    }

    /// Leaves an empty mount point.
    ///
    /// # Panics
    /// When that fails.
    pub fn unmount(&self) {
        run(Command::new("umount").arg("--lazy").arg(&self.dir));
    }

    /// Gives all free blocks to a file. Unlike writes, that takes no time and no room on the machine's disk.
    pub fn fill(file: &Path) {
        let Ok(file) = File::options().create(true).append(true).open(file) else { return };
        let mut bytes = 1 << 30;
        while bytes >= 4096 {
            let length = file.metadata().map_or(0, |found| found.len());
            if rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), length, bytes).is_err() {
                bytes /= 8;
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Powering a node off may have unmounted it already.
        let _ = Command::new("umount").arg("--lazy").arg(&self.dir).output();
    }
}

fn run(command: &mut Command) {
    let done = command.output().unwrap_or_else(|error| panic!("start {command:?}: {error}: run `cargo xtask setup`"));
    assert!(done.status.success(), "{command:?}: {}", text(&done.stderr));
}
