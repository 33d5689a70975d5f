//! Exposes individual host devices to a container.
//!
//! Each device gets a new device file, so that `chmod` in the container does not change the node's file. That file
//! becomes a mount of its own, which allows devices. This needs no cgroup, so it is the same for both cgroup versions.
//!
//! A read-only mount does not stop writes to a device. But the kernel does not let even root open a file for writing if
//! the mount has no mapping for the file's owner. So a read-only device is on an idmapped mount that leaves its owner
//! unmapped.
//!
//! A `Tree` is a mount file descriptor. `or_node_error` blames a failed step on the node rather than the container.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use minipod_podshim::protocol::{Device, IdRange, Rootfs};
use minipod_podshim::{fd_passing, mounts};
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::MsgFlags;
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, makedev, mknod, stat};

use super::dev::make_mount_point;
use super::paths::{kind_of, open_in_root, open_mount_point};
use super::report::{Context as _, SetupError, SetupResult, c_string};
use super::users::node_id;
use crate::sys::{self, Tree};

/// The flag that makes this binary run only [`send_user_namespace`].
pub const USER_NAMESPACE_FLAG: &str = "--send-user-namespace";
/// The owner of read-only devices. It is unmapped in the namespace that [`send_user_namespace`] creates.
const NOBODY: u32 = 65_534;

/// Creates a detached mount for each device. The device nodes are created in the directory on which the root file
/// system is later mounted, which hides them.
pub fn open_all(devices: &[Device], root: &Rootfs, range: Option<&IdRange>) -> SetupResult<Vec<Tree>> {
    let only_root = match devices.iter().find(|device| !device.is_writable()) {
        Some(device) => {
            Some(user_namespace().or_node_error("make a user namespace for the read-only", &device.host_path)?)
        }
        None => None,
    };

    let mut trees = Vec::new();
    for (index, device) in devices.iter().enumerate() {
        let file = format!("{}/device-{index}", root.target);
        make_file(device, &file, range)?;
        let tree = sys::open_tree(AT_FDCWD, &c_string("root", &file)?, false).or_node_error("open device", &file)?;
        mounts::allow_devices(&tree).or_node_error("allow device", &device.host_path)?;
        if let Some(users) = only_root.as_ref().filter(|_| !device.is_writable()) {
            let hint = "the agent's data directory needs idmapped mounts, which ext4, xfs and btrfs have";
            sys::set_idmap(&tree, false, users.as_fd())
                // Otherwise root could chown the file.
                .and_then(|()| sys::set_attributes(&tree, false, libc::MOUNT_ATTR_RDONLY, 0))
                .map_err(|errno| SetupError::node("make read-only", &device.host_path, errno).because(hint))?;
        }
        trees.push(tree);
    }

    Ok(trees)
}

fn make_file(device: &Device, file: &str, range: Option<&IdRange>) -> SetupResult<()> {
    let source = device.host_path.as_str();
    let found = stat(source);
    let (kind, number) = match device.number {
        Some(number) => {
            let kind = if number.is_block { SFlag::S_IFBLK } else { SFlag::S_IFCHR };
            (kind, makedev(number.major.into(), number.minor.into()))
        }
        None => identity(found.or_container_error("look at device", source)?),
    };

    if kind != SFlag::S_IFCHR && kind != SFlag::S_IFBLK {
        return Err(SetupError::container("use device", source, Errno::ENODEV).because("it is not a device file"));
    }

    let (mode, uid, gid) = if device.is_writable() {
        let (mode, uid, gid) = found.map_or((0o666, 0, 0), |found| (found.st_mode, found.st_uid, found.st_gid));
        let uid = node_id(range, device.uid.unwrap_or(uid))?;
        let gid = node_id(range, device.gid.unwrap_or(gid))?;
        (device.mode.unwrap_or(mode) & 0o777, uid, gid)
    } else {
        (0o444, NOBODY, NOBODY)
    };

    // An earlier failed start of this container may have left the file behind.
    let _ = fs::remove_file(file);
    mknod(file, kind, Mode::empty(), number).or_node_error("make a device file for", source)?;
    chown(file, Some(uid), Some(gid)).or_node_error("set the owner of", file)?;
    fs::set_permissions(file, Permissions::from_mode(mode)).or_node_error("set the mode of", file)
}

fn identity(file: FileStat) -> (SFlag, u64) {
    (kind_of(&file), file.st_rdev)
}

/// Mounts a device returned by [`open_all`] in the container.
pub fn attach(root: &OwnedFd, device: &Device, tree: Tree, is_privileged: bool) -> SetupResult<()> {
    let target = &device.container_path;
    // A privileged container may share its /dev with the node, where a mount would outlive it.
    let present = || open_in_root(root, Path::new(target)).and_then(fstat).map(identity);
    let (kind, number) = identity(fstat(&tree).or_node_error("look at", &device.host_path)?);
    if is_privileged && present() == Ok((kind, number)) {
        return Ok(());
    }
    if let Some((dir, name)) = target.rsplit_once('/') {
        // This fails if the file exists. Any other error surfaces in the next step.
        let _ = make_mount_point(&open_mount_point(root, &format!("{dir}/"), true)?, name, kind);
    }

    sys::attach(tree, open_mount_point(root, target, false)?).or_node_error("mount device on", target)
}

/// A user namespace that maps only id 0. A separate process creates it, because the creator can never leave it.
fn user_namespace() -> io::Result<OwnedFd> {
    let (here, there) = UnixStream::pair()?;
    let status = Command::new("/proc/self/exe").arg(USER_NAMESPACE_FLAG).stdin(OwnedFd::from(there)).status()?;
    let (_, mut descriptors) = fd_passing::receive(&here, &mut [0], MsgFlags::MSG_DONTWAIT)?;
    descriptors.pop().filter(|_| status.success()).ok_or_else(|| Errno::EPERM.into())
}

/// Enters a new user namespace, and sends it through the socket that is this process's stdin.
pub fn send_user_namespace() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWUSER)?;
    for (file, content) in [("setgroups", "deny"), ("uid_map", "0 0 1"), ("gid_map", "0 0 1")] {
        fs::write(Path::new("/proc/self").join(file), content)?;
    }
    Ok(fd_passing::send(io::stdin(), b"u", &[File::open("/proc/self/ns/user")?.as_fd()])?)
}
