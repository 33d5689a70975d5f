//! The shared memory (`/dev/shm`) of a pod's containers. It is a tmpfs in the mount namespace of the *infra container*
//! (`pause`), the process that holds the pod's namespaces. Each container copies the mount from there. The tmpfs is not
//! mounted in the node's mount namespace, so it disappears with its last user, and other pods' mount namespaces get no
//! copy of it.
//!
//! Since Linux 6.15, a detached mount, which belongs to no mount namespace, would be enough. Older kernels cannot copy
//! such a mount.
//!
//! A `Tree` is a mount file descriptor. `or_node_error` blames a failed step on the node rather than the container.

use std::os::fd::{AsFd, BorrowedFd};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MS_PRIVATE};
use nix::fcntl::{AT_FDCWD, OFlag, open};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::Mode;

use super::report::{Context as _, SetupResult};
use super::rootfs;
use crate::sys::{self, Tree};

/// Creates the tmpfs without mounting it.
pub fn make(options: &str) -> SetupResult<Tree> {
    let options = rootfs::file_system_options(options)?;
    let attributes = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC;
    sys::new_mount(c"tmpfs", &options, attributes).or_container_error("make", "shared memory")
}

/// Makes the tmpfs the only mount in the infra container's mount namespace. So the infra container keeps none of the
/// node's mounts in use.
pub fn make_only_mount(memory: &Tree) -> SetupResult<()> {
    rootfs::make_mounts_private()?;
    // Any existing directory would do, because the old root disappears in the next step.
    sys::attach(memory, rootfs::open_dir("/proc")?).or_node_error("mount", "shared memory")?;
    rootfs::change_root(memory)
}

/// Returns a copy of the mount for a container. `pause` is the pidfd of the infra container. This process must have its
/// own mount namespace. Afterwards its working directory is the root of that namespace.
pub fn copy_from(pause: BorrowedFd<'_>) -> SetupResult<Tree> {
    let path = "/proc/self/ns/mnt";
    let own = open(path, OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty()).or_node_error("open", path)?;
    let enter = |namespace: BorrowedFd<'_>| setns(namespace, CloneFlags::CLONE_NEWNS);
    enter(pause).or_node_error("enter the mount namespace of", "the infra container")?;
    let copy = sys::open_tree(AT_FDCWD, c"/", false);
    enter(own.as_fd()).or_node_error("return to", "the own mount namespace")?;
    let copy = copy.or_node_error("copy", "shared memory")?;
    sys::set_attributes(&copy, false, 0, MS_PRIVATE).or_node_error("seal", "shared memory")?;
    Ok(copy)
}
