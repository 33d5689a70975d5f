//! Inspects and corrupts, from outside the cluster, the btrfs disk images of volumes that have a standby copy (an
//! asynchronous replica on a second node).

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
const BLOCK_BYTES: usize = 4096;

/// A block device's write counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceWrites {
    /// The written bytes.
    pub bytes: u64,
    /// The number of cache flushes.
    pub flushes: u64,
}

/// A node's disk image for a PVC's current epoch, the generation number of its data directory.
pub fn disk_file(node_data_dir: &Path, claim: &PersistentVolumeClaim) -> PathBuf {
    node_data_dir.join(format!("claims/.disks/{}.img", claim.copy_id().expect("a readable record")))
}

/// The disk image with a PVC's live data. After a promotion, its name has an earlier epoch.
pub fn live_disk_file(claim: &PersistentVolumeClaim) -> PathBuf {
    let Directory::At(dir) = claim.directory() else { panic!("the claim has no directory") };
    let subvolume = fs::canonicalize(dir).expect("a link into a disk");

    subvolume.parent().expect("a mount point").with_added_extension("img")
}

/// Reads the counters of the loop device of a mounted disk.
pub fn device_writes(file: &Path) -> DeviceWrites {
    let found = Command::new("losetup").args(["-nO", "NAME", "-j"]).arg(file).output().expect("losetup runs");
    let device = text(&found.stdout).trim().replace("/dev/", "/sys/block/");

    let stat = fs::read_to_string(format!("{device}/stat")).expect("the disk has a loop device");
    let counters: Vec<u64> = stat.split_whitespace().map(|word| word.parse().expect("a number")).collect();

    DeviceWrites { bytes: counters[WRITTEN_SECTORS] * SECTOR_BYTES, flushes: counters[FLUSHES] }
}

/// Damages a file that `yes LINE` has written, by changing a byte in each disk block that equals its first block.
///
/// A shorter match would not do. If the kernel does not zero new pages, btrfs writes fragments of recently freed memory
/// into its metadata, and changing such a fragment damages no data.
pub fn damage(file: &Path, line: &str) {
    let wanted: Vec<u8> = format!("{line}\n").bytes().cycle().take(BLOCK_BYTES).collect();
    let disk = fs::File::options().read(true).write(true).open(file).expect("opened");

    let mut block = vec![0; BLOCK_BYTES];
    let mut offset = 0;
    let mut damaged_blocks = 0;
    while disk.read_exact_at(&mut block, offset).is_ok() {
        if block == wanted {
            disk.write_all_at(b"?", offset).expect("written");
            damaged_blocks += 1;
        }
        offset += BLOCK_BYTES as u64;
    }

    assert_ne!(damaged_blocks, 0, "{} has no block of {line}", file.display());
}

/// Triggers a replication round for a volume that may be idle, by changing only the ctime of its directory.
pub fn trigger_replication_round(claim: &PersistentVolumeClaim) {
    if let Directory::At(dir) = claim.directory() {
        let permissions = fs::metadata(dir).expect("the claim's directory").permissions();
        fs::set_permissions(dir, permissions).expect("changed");
    }
}
