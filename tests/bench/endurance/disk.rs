//! The disk of one machine: ext4 on a loop device that nothing else writes to.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use minipod_tests::cluster::{Cluster, text};
use minipod_tests::standby_disks::{DeviceWrites, device_writes};

use super::Failure;

/// The image file is sparse.
const DISK_BYTES: u64 = 4 << 30;

/// It is mounted in the cluster's directory, so it is unmounted and detached with the cluster.
pub struct Disk {
    image: PathBuf,
    pub mount_point: PathBuf,
}

impl Disk {
    pub fn create(cluster: &Cluster, name: &str) -> Result<Disk, Failure> {
        let mount_point = cluster.local.names().data().join(format!("disk-{name}"));
        let image = mount_point.with_extension("img");
        fs::create_dir(&mount_point)?;
        File::create_new(&image)?.set_len(DISK_BYTES)?;

        // Otherwise the kernel would initialize the file system during the measurement.
        run(Command::new("mkfs.ext4").args(["-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&mount_point))?;
        Ok(Disk { image, mount_point })
    }

    /// Moves a stopped daemon's data directory to this disk, and restarts the daemon there.
    pub fn take_over(&self, cluster: &mut Cluster, daemon: &str, data_dir: &Path) -> Result<(), Failure> {
        let moved = self.mount_point.join(daemon);
        run(Command::new("mv").arg(data_dir).arg(&moved))?;

        let command = cluster.local.daemon(daemon).ok_or("no such daemon")?.launch();
        command.set_flag("data-dir", Some(&moved.to_string_lossy()));
        Ok(cluster.local.restart(daemon)?)
    }

    /// The device's counters, after it has received all pending writes.
    pub fn writes(&self) -> Result<DeviceWrites, Failure> {
        nix::unistd::syncfs(File::open(&self.mount_point)?)?;
        Ok(device_writes(&self.image))
    }
}

fn run(command: &mut Command) -> Result<(), Failure> {
    let output = command.output().map_err(|error| format!("start {command:?}: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(format!("{command:?}: {}", text(&output.stderr)).into()) }
}
