//! Makes the agents of a test see a small cgroup as the top of each hierarchy, as they would in an LXC or Docker
//! container. The agents themselves stay outside of it, so only pods count towards its limits.

use std::collections::BTreeSet;
use std::path::PathBuf;

use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::protocol::Limits;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

/// A cgroup of 256 MiB, 200 process ids and half a CPU. Create it before the node, so that it is dropped last.
pub struct Container {
    group: CgroupHandle,
    mount_points: Vec<PathBuf>,
}

impl Container {
    pub fn enter() -> Self {
        enter_mount_namespace();

        let name = format!("minipod-test-container-{}", nix::unistd::gettid());
        let group = Cgroups::detect().expect("cgroups").root(&name);
        let limits = Limits {
            memory_limit_bytes: Some(256 << 20),
            pids_limit: Some(200),
            cpu_quota_us: Some(50_000),
            ..Limits::default()
        };
        group.create(&limits).expect("a cgroup");

        let dirs: BTreeSet<PathBuf> = group.directories().into_iter().map(|(_, dir)| dir).collect();
        let mut mount_points = Vec::new();
        for dir in dirs {
            let top = dir.parent().expect("a hierarchy");
            mount(Some(&dir), top, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("a bind mount");
            mount_points.push(top.to_owned());
        }

        Self { group, mount_points }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        for point in &self.mount_points {
            let _ = umount2(point, MntFlags::MNT_DETACH);
        }
        let _ = self.group.kill_until_empty();
        let _ = self.group.remove_when_empty();
    }
}

/// Keeps the mounts of this thread and its child processes from the rest of the machine.
pub fn enter_mount_namespace() {
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
    let flags = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, flags, None::<&str>).expect("private mounts");
}
