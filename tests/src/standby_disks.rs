//! Observes and disturbs the btrfs disks of standby volumes from outside of the cluster.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use minipod_proto::claims::Directory;
use minipod_proto::v1::PersistentVolumeClaim;

use crate::cluster::text;

/// The columns of `/sys/block/DEVICE/stat`, see Documentation/block/stat.rst in Linux.
const WRITTEN_SECTORS: usize = 6;
const FLUSHES: usize = 15;
const SECTOR_BYTES: u64 = 512;

/// What a block device has been asked to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceWrites {
    /// The written bytes.
    pub bytes: u64,
    /// The number of cache flushes.
    pub flushes: u64,
}

/// The file with a node's disk for the present epoch of a claim.
pub fn disk_file(node_data_dir: &Path, claim: &PersistentVolumeClaim) -> PathBuf {
    node_data_dir.join(format!("claims/.disks/{}.img", claim.copy_id()))
}

/// Reads the counters of the loop device of a mounted disk.
pub fn device_writes(file: &Path) -> DeviceWrites {
    let found = Command::new("losetup").args(["-nO", "NAME", "-j"]).arg(file).output().expect("losetup runs");
    let device = text(&found.stdout).trim().replace("/dev/", "/sys/block/");

    let stat = fs::read_to_string(format!("{device}/stat")).expect("the disk has a loop device");
    let counters: Vec<u64> = stat.split_whitespace().map(|word| word.parse().expect("a number")).collect();

    DeviceWrites { bytes: counters[WRITTEN_SECTORS] * SECTOR_BYTES, flushes: counters[FLUSHES] }
}

/// Overwrites a byte of the first occurrence of `content` in a disk's file.
pub fn damage(file: &Path, content: &str) {
    let found = Command::new("grep").env("LC_ALL", "C").args(["-Fabom1", content]).arg(file).output().expect("grep");
    let found = text(&found.stdout);
    let (offset, _) = found.split_once(':').expect("the disk has the content");

    let disk = fs::File::options().write(true).open(file).expect("opened");
    disk.write_all_at(b"?", offset.parse().expect("a number")).expect("written");
}

/// Causes a round for a volume that may be idle, by changing only the ctime of its directory.
pub fn provoke_round(claim: &PersistentVolumeClaim) {
    if let Directory::At(dir) = claim.directory() {
        let permissions = fs::metadata(dir).expect("the claim's directory").permissions();
        fs::set_permissions(dir, permissions).expect("changed");
    }
}
