//! A disk that can turn read-only or lose its page cache: a journaled ext4 on a loop device of its own. The image file
//! stands for the medium, so whatever the file system has passed to the device survives.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::text;
use crate::wait;

/// Enough for the btrfs images of many replicated volumes. The file is sparse.
const DISK_BYTES: u64 = 12 << 30;
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: the file system stops writing, without flushing its data or
/// its journal. An ioctl would need unsafe code here. The file `unsynced` proves the effect.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
os.chdir(sys.argv[1])
canary = os.open('unsynced', os.O_WRONLY | os.O_CREAT | os.O_EXCL)
os.write(canary, b'only in the page cache')
fcntl.ioctl(canary, 0x8004587D, struct.pack('I', 2))";

/// The disk under a daemon's data directory. It is removed with the cluster's mounts and files.
#[derive(Debug, Clone)]
pub struct FailingDisk {
    dir: PathBuf,
}

impl FailingDisk {
    /// Moves a directory that is not in use onto its own disk.
    pub fn adopt(dir: &Path) -> FailingDisk {
        let disk = FailingDisk { dir: dir.to_owned() };
        File::create(disk.image()).and_then(|image| image.set_len(DISK_BYTES)).expect("created");
        run(Command::new("mkfs.ext4").args(["-q", "-m0", "-N65536", "-Jsize=16"]).arg(disk.image()));

        let old = dir.with_extension("old");
        fs::rename(dir, &old).expect("renamed");
        disk.mount();
        run(Command::new("cp").arg("-a").arg(old.join(".")).arg(dir));
        run(Command::new("sync").arg("--file-system").arg(dir));
        fs::remove_dir_all(old).expect("removed");

        disk
    }

    /// Whether `dir` is on a disk that has failed, and has not been rebooted yet. Some files are unreadable until then.
    pub fn has_failed(dir: &Path) -> bool {
        failure_marker(dir).exists()
    }

    /// Makes ext4 react as to an error of a worn-out medium.
    pub fn make_read_only(&self) {
        File::create(failure_marker(&self.dir)).expect("created");

        let device = self.loop_device().replace("/dev/", "/sys/fs/ext4/");
        fs::write(format!("{device}/trigger_fs_error"), "test").expect("triggered");
        let refusal = File::create(self.dir.join("probe")).expect_err("the disk is read-only");
        assert_eq!(refusal.kind(), std::io::ErrorKind::ReadOnlyFilesystem, "{refusal}");
    }

    /// Cuts the disk's power. All further writes and syncs fail.
    pub fn lose_unsynced_writes(&self) {
        File::create(failure_marker(&self.dir)).expect("created");

        run(Command::new("python3").args(["-c", SHUT_DOWN]).arg(&self.dir));
    }

    /// Checks and mounts the file system as a boot does. All processes that used it must have ended.
    pub fn reboot(&self) {
        // Powering a node off has unmounted it already.
        let _ = Command::new("umount").arg("--lazy").arg(&self.dir).output();
        // This also detaches the mount in the namespaces of other tests, which would keep the page cache alive.
        fs::remove_dir(&self.dir).expect("removed");
        wait::blocking("the kernel to release the disk", || match self.loop_device() {
            device if device.is_empty() => Ok(()),
            device => Err(format!("{device} is in use")),
        });

        // 1 means that errors were corrected, see e2fsck(8).
        let checked = Command::new("e2fsck").arg("-p").arg(self.image()).output().expect("e2fsck starts");
        assert!(matches!(checked.status.code(), Some(0 | 1)), "{}{}", text(&checked.stdout), text(&checked.stderr));
        self.mount();

        let canary = self.dir.join("unsynced");
        if let Ok(content) = fs::read(&canary) {
            assert!(content.is_empty(), "an unsynced write has survived the power cut");
            fs::remove_file(canary).expect("removed");
        }

        // A disk may be rebooted without having failed.
        let _ = fs::remove_file(failure_marker(&self.dir));
    }

    fn mount(&self) {
        fs::create_dir(&self.dir).expect("created");
        run(Command::new("mount")
            .args(["-o", "loop,noinit_itable,errors=remount-ro"])
            .arg(self.image())
            .arg(&self.dir));
    }

    fn image(&self) -> PathBuf {
        self.dir.with_extension("ext4")
    }

    /// Such as `/dev/loop3`; empty if the image is not attached.
    fn loop_device(&self) -> String {
        run(Command::new("losetup").args(["-nO", "NAME", "-j"]).arg(self.image())).trim().to_owned()
    }
}

fn failure_marker(dir: &Path) -> PathBuf {
    dir.with_extension("failed")
}

fn run(command: &mut Command) -> String {
    let done = command.output().unwrap_or_else(|error| panic!("start {command:?}: {error}: run `cargo xtask setup`"));
    assert!(done.status.success(), "{command:?}: {}", text(&done.stderr));

    text(&done.stdout)
}
