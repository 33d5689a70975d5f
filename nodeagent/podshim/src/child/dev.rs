//! Creates a container's `/dev`: six standard host devices, the container's own terminals, and symbolic links. A
//! privileged container also gets the host's other devices.
//!
//! A `Tree` is a mount file descriptor. `or_node_error` labels a failed step and blames the node rather than the
//! container.

use std::ffi::{CStr, OsStr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID};
use nix::NixPath;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, major, makedev, minor, mkdirat, mknodat};
use nix::unistd::symlinkat;

use super::paths::kind_of;
use super::report::{Context as _, SetupError, SetupResult, c_string};
use super::rootfs::{file_system_options, open_dir};
use crate::sys::{self, Tree};

/// The devices of every container, with their major and minor numbers.
const DEVICES: [(&CStr, u64, u64); 6] =
    [(c"null", 1, 3), (c"zero", 1, 5), (c"full", 1, 7), (c"random", 1, 8), (c"urandom", 1, 9), (c"tty", 5, 0)];
const DEV_LINKS: [(&str, &str); 6] = [
    ("/proc/self/fd", "fd"),
    ("/proc/self/fd/0", "stdin"),
    ("/proc/self/fd/1", "stdout"),
    ("/proc/self/fd/2", "stderr"),
    ("pts/ptmx", "ptmx"),
    ("/proc/kcore", "core"),
];
/// The `tty` group. Terminals belong to it, so that its members can write to them.
pub const TERMINALS_GROUP: u32 = 5;

/// Creates a `/dev` in advance (a spare), for any container without a user namespace. Assembles it at `mount_point` in
/// this process's mount namespace, and returns a detached copy.
pub fn spare_dev(mount_point: OwnedFd) -> SetupResult<Tree> {
    let dev = make_dev(mount_point, TERMINALS_GROUP)?;
    let tree = sys::open_tree(dev.as_fd(), c"", true).or_node_error("copy", "/dev")?;
    sys::set_attributes(&tree, true, 0, libc::MS_PRIVATE).or_node_error("seal", "/dev")?;
    Ok(tree)
}

/// Mounts a new `/dev` at `mount_point`. Terminals get the group `tty_gid`, a host GID.
pub fn make_dev(mount_point: OwnedFd, tty_gid: u32) -> SetupResult<Tree> {
    let options = file_system_options("mode=755,size=64k")?;
    let attributes = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC | MOUNT_ATTR_NODEV;
    let dev = sys::new_mount(c"tmpfs", &options, attributes).or_node_error("make tmpfs for", "/dev")?;
    sys::attach(&dev, mount_point).or_node_error("mount", "/dev")?;
    let node_dev = open_dir("/dev")?;
    for (name, major, minor) in DEVICES {
        let tree = open_device(node_dev.as_fd(), name, major, minor)?;
        let mount_point = make_mount_point(&dev, name, SFlag::S_IFCHR).or_node_error("make in", "/dev")?;
        sys::attach(tree, mount_point).or_node_error("mount device in", "/dev")?;
    }

    mkdirat(&dev, "pts", Mode::from_bits_truncate(0o755)).or_node_error("make", "/dev/pts")?;
    let options = file_system_options(&format!("newinstance,ptmxmode=0666,mode=0620,gid={tty_gid}"))?;
    let pts =
        sys::new_mount(c"devpts", &options, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC).or_node_error("make", "/dev/pts")?;
    let mount_point =
        openat(&dev, "pts", OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty()).or_node_error("open", "/dev/pts")?;
    sys::attach(pts, mount_point).or_node_error("mount on", "/dev/pts")?;
    for (to, name) in DEV_LINKS {
        symlinkat(to, &dev, name).or_node_error("make link in", "/dev")?;
    }

    Ok(dev)
}

/// Adds all other host devices to a new `/dev`, except other containers' terminals and the console.
pub fn attach_node_devices(dev: &OwnedFd) -> SetupResult<()> {
    let mut dirs = vec![PathBuf::new()];
    while let Some(dir) = dirs.pop() {
        let path = Path::new("/dev").join(&dir);
        for entry in std::fs::read_dir(&path).or_node_error("list", &path)? {
            let entry = entry.or_node_error("list", &path)?;
            let name = dir.join(entry.file_name());
            let kind = entry.file_type().or_node_error("look at", entry.path())?;
            use std::os::unix::fs::FileTypeExt;
            if kind.is_dir() && !["pts", "shm", "mqueue", "fd"].iter().any(|excluded| name == Path::new(excluded)) {
                mkdirat(dev, &name, Mode::from_bits_truncate(0o755)).or_node_error("make", entry.path())?;
                dirs.push(name);
            } else if (kind.is_char_device() || kind.is_block_device()) && name != Path::new("console") {
                attach_node_device(dev, &name, if kind.is_block_device() { SFlag::S_IFBLK } else { SFlag::S_IFCHR })?;
            }
        }
    }

    Ok(())
}

fn attach_node_device(dev: &OwnedFd, name: &Path, kind: SFlag) -> SetupResult<()> {
    let object = Path::new("/dev").join(name);
    let mount_point = match make_mount_point(dev, name, kind) {
        // Every container already has this device.
        Err(Errno::EEXIST) => return Ok(()),
        result => result.or_node_error("make", &object)?,
    };

    let path = c_string("device", &object.to_string_lossy())?;
    match sys::open_tree(AT_FDCWD, &path, false) {
        // The device was removed after the directory was listed.
        Err(Errno::ENOENT) => Ok(()),
        tree => tree.and_then(|tree| sys::attach(tree, mount_point)).or_node_error("mount device", &object),
    }
}

/// Creates the mount point for a device. Directory listings report the file type of the mount point, so it is a device
/// node too, if this process may create one. Its device number belongs to no driver.
pub fn make_mount_point(dir: &OwnedFd, name: &(impl NixPath + ?Sized), kind: SFlag) -> Result<OwnedFd, Errno> {
    let make = |kind| mknodat(dir, name, kind, Mode::empty(), makedev(0, 1));
    make(kind).or_else(|_| make(SFlag::S_IFREG))?;
    openat(dir, name, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())
}

/// Whether the file is one of the devices that every container has.
pub fn is_common_device(file: &FileStat) -> bool {
    kind_of(file) == SFlag::S_IFCHR && DEVICES.iter().any(|(_, major, minor)| file.st_rdev == makedev(*major, *minor))
}

/// Returns a detached bind mount of a host device. Fails unless the file is the character device with these major and
/// minor numbers.
pub fn open_device(dev: BorrowedFd<'_>, name: &CStr, want_major: u64, want_minor: u64) -> SetupResult<Tree> {
    let object = Path::new("/dev").join(OsStr::from_bytes(name.to_bytes()));
    let tree = sys::open_tree(dev, name, false).or_node_error("open device", &object)?;
    let stat = fstat(&tree).or_node_error("look at", &object)?;
    let numbers = (major(stat.st_rdev), minor(stat.st_rdev));
    if kind_of(&stat) != SFlag::S_IFCHR || numbers != (want_major, want_minor) {
        let text = format!("it is not the character device {want_major}:{want_minor}");
        return Err(SetupError::node("use", &object.to_string_lossy(), Errno::ENODEV).because(&text));
    }
    Ok(tree)
}
