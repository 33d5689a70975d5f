//! Pods with PersistentVolumes, in real clusters.

mod drivers;
mod local;

use std::process::Command;

use minipod_proto::v1::{Pod, VolumeDevice};
use minipod_tests::cluster::text;

/// A block device of 8 MiB of zeros.
struct LoopDevice {
    path: String,
    file: tempfile::NamedTempFile,
}

impl LoopDevice {
    fn new() -> LoopDevice {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(8 << 20).expect("grown");
        let made = Command::new("losetup").args(["--find", "--show"]).arg(file.path()).output().expect("losetup");
        assert!(made.status.success(), "{}", text(&made.stderr));
        LoopDevice { path: text(&made.stdout).trim().to_owned(), file }
    }

    fn enlarge(&self, mebibytes: u64) {
        self.file.as_file().set_len(mebibytes << 20).expect("grown");
        assert!(Command::new("losetup").args(["--set-capacity", &self.path]).status().expect("losetup").success());
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        // Ignore errors: the test's outcome is already decided.
        let _ = Command::new("losetup").args(["--detach", &self.path]).status();
    }
}

/// Gives the pod its volume as the device `/dev/data`.
fn with_device(mut pod: Pod) -> Pod {
    let container = &mut pod.spec_mut().containers[0];
    container.volume_mounts.clear();
    container.volume_devices.push(VolumeDevice { name: "data".into(), device_path: "/dev/data".into() });
    pod
}

fn with_group(mut pod: Pod) -> Pod {
    pod.spec_mut().security_context.get_or_insert_default().fs_group = Some(4321);
    pod
}
