//! File systems that a test can fill without filling this machine's disk.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use crate::network::output;

/// Enough space for the disk images of all replicated volumes and their leftover copies. The backing file is sparse.
const DISK_BYTES: u64 = 12 << 30;
const FILLERS: [&str; 2] = ["filler", "filler-rest"];

/// An ext4 file system on a loop device. It is removed with the cluster's mounts.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Moves a directory that is not in use onto its own disk.
    pub fn mount(dir: &Path) {
        let [old, file] = ["old", "disk"].map(|extension| dir.with_extension(extension));
        fs::rename(dir, &old).expect("renamed");
        fs::create_dir(dir).expect("created");
        File::create(&file).and_then(|file| file.set_len(DISK_BYTES)).expect("created");
        output(Command::new("mkfs.ext4").args(["-q", "-m0", "-N65536", "-O^has_journal"]).arg(&file));
        output(Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(&file).arg(dir));
        output(Command::new("cp").arg("-a").arg(old.join(".")).arg(dir));
        fs::remove_dir_all(old).expect("removed");
        fs::remove_file(file).expect("removed");
    }

    /// The disk that is mounted at `dir`.
    pub fn at(dir: &Path) -> SmallDisk {
        let device = |path: &Path| fs::metadata(path).expect("the directory exists").dev();
        assert_ne!(device(dir), device(&dir.join("..")), "{} has no disk of its own", dir.display());
        SmallDisk(dir.to_owned())
    }

    pub fn fill(&self) {
        let [most, mut rest] = FILLERS.map(|name| File::create(self.0.join(name)).expect("created"));
        // ext4 keeps the blocks that it allocated before the error, without writing to them.
        assert_eq!(fallocate(&most, FallocateFlags::empty(), 0, DISK_BYTES as i64), Err(Errno::ENOSPC));
        let error = std::iter::repeat_with(|| rest.write_all(&[0; 4096])).find_map(Result::err).expect("an end");
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }

    pub fn free(&self) {
        FILLERS.iter().for_each(|name| fs::remove_file(self.0.join(name)).expect("removed"));
    }
}
