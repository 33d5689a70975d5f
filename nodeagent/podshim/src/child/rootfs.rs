//! Sets up the container's file system. All mounts are attached by file descriptor. The kernel resolves each path in
//! the image once, within the container's root (`RESOLVE_IN_ROOT`), and the mount is attached to exactly that result.
//!
//! No mount of a container allows opening device files, except those of its individually assigned devices. So a
//! container that can create device files gains nothing, with or without a devices cgroup. There are two exceptions:
//! privileged containers, and containers with the SYS_ADMIN capability. With SYS_ADMIN, a container can create a new
//! mount that allows device files. This capability is as powerful as all others together.
//!
//! A [`Tree`] is the descriptor of a mount. `.or_node_error(…)` and `.or_container_error(…)` add the failed step to an
//! error, and say whether the node or the container's spec is to blame.

use std::cell::RefCell;
use std::ffi::CString;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use minipod_podshim::protocol::{ContainerSpec, Mount, MountKind, Propagation, Refused};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, ResolveFlag, open, openat};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, fstat, mkdirat};
use nix::unistd::{chdir, chroot, fchdir, pivot_root, symlinkat};

pub use super::dev::spare_dev;
use super::dev::{TERMINALS_GROUP, attach_node_devices, is_common_device, make_dev, open_device};
use super::overlay::{idmap_layers, mount_root};
use super::paths::{MissingParts, is_dir, open_in_root, open_mount_point, open_or_make};
use super::report::{Context as _, SetupError, SetupResult, c_string};
use super::users::{UserNamespace, node_id};
use super::{devices, hooks};
use crate::sys::{self, Tree};

const RESTRICTED: u64 = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC;

/// Additional resources for the mounts, apart from the container's spec.
#[derive(Debug)]
pub struct MountResources<'a> {
    /// The directories of the container's cgroup, by controller.
    pub cgroups: &'a [(String, PathBuf)],
    /// The tmpfs that the pod's containers share as `/dev/shm`.
    pub memory: Option<Tree>,
    /// The pod's user namespace, if it has one.
    pub users: Option<&'a UserNamespace<'a>>,
    /// A pre-created (spare) `/dev`. It is consumed by the first `/dev` mount that does not need all host devices.
    pub dev: RefCell<Option<Tree>>,
}

/// Creates the container's root from its spec, for [`change_root`]. If the pod has a user namespace, new files belong to
/// that namespace's root from here on.
pub fn make(spec: &ContainerSpec, resources: &MountResources<'_>) -> SetupResult<OwnedFd> {
    let users = resources.users;
    let missing = || SetupError::container("read", "root", Errno::EINVAL).because("the spec has no root file system");
    let root_spec = spec.root.as_ref().ok_or_else(missing)?;

    // Open the sources before this namespace stops sharing mounts with the node. Otherwise a shared source would not
    // stay shared.
    let sources =
        spec.mounts.iter().map(|mount| open_source(mount, users)).collect::<SetupResult<Vec<Option<Tree>>>>()?;
    make_mounts_private()?;
    let device_trees = devices::open_all(&spec.devices, root_spec, users.map(|users| &users.range))?;
    if let Some(users) = users {
        idmap_layers(root_spec, users)?;
        users.act_as_root()?;
    }

    let root = mount_root(root_spec, users)?;
    for path in &spec.volumes {
        make_volume(&root, path, root_spec.readonly)?;
    }
    for (mount, source) in spec.mounts.iter().zip(sources) {
        attach_mount(&root, mount, source, resources)?;
    }
    for (device, tree) in spec.devices.iter().zip(device_trees) {
        devices::attach(&root, device, tree, root_spec.devices)?;
    }

    hooks::run_all(&spec.hooks)?;
    for path in &spec.readonly_paths {
        make_readonly(&root, path)?;
    }

    mask(&root, &spec.masked_paths)?;
    make_cwd(&root, working_dir(spec))?;
    if root_spec.readonly {
        sys::set_attributes(&root, false, MOUNT_ATTR_RDONLY, 0).or_node_error("make read-only", &root_spec.target)?;
    }
    Ok(root)
}

/// Creates the directory for a `VOLUME` in the image's config. In a read-only root, the directory is also mounted on
/// itself: this separate mount stays writable.
fn make_volume(root: &OwnedFd, path: &str, is_readonly: bool) -> SetupResult<()> {
    // If the image has a file at this path, ignore the volume: the image's config is wrong.
    let Ok(target_fd) = open_mount_point(root, path, true) else { return Ok(()) };
    if !is_readonly {
        return Ok(());
    }
    let tree = sys::open_tree(target_fd.as_fd(), c"", false).or_node_error("open", path)?;
    sys::attach(tree, target_fd).or_node_error("mount on", path)
}

/// Stops mount propagation between this namespace and the host.
pub fn make_mounts_private() -> SetupResult<()> {
    let all = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, all, None::<&str>).or_node_error("make mounts private", "/")
}

/// Makes a mount the root directory and removes all other mounts. The process is then in the new root.
pub fn change_root(root: &OwnedFd) -> SetupResult<()> {
    fchdir(root).or_node_error("enter", "the new root")?;
    match pivot_root(".", ".") {
        // The old root is now mounted over the new one.
        Ok(()) => umount2(".", MntFlags::MNT_DETACH).or_node_error("unmount", "the node's root")?,
        // The current root is an initramfs, for which pivot_root fails. So move the new root over it.
        Err(Errno::EINVAL) => {
            mount(Some("."), "/", None::<&str>, MsFlags::MS_MOVE, None::<&str>)
                .or_node_error("move", "the new root")?;
            chroot(".").or_node_error("change root to", "the new root")?;
        }
        Err(errno) => return Err(SetupError::node("pivot to", "the new root", errno)),
    }

    chdir("/").or_node_error("enter", "/")
}

/// Opens a directory as a handle (O_PATH).
pub fn open_dir(path: &str) -> SetupResult<OwnedFd> {
    open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).or_node_error("open", path)
}

/// The container's working directory.
pub fn working_dir(spec: &ContainerSpec) -> &str {
    if spec.cwd.is_empty() { "/" } else { &spec.cwd }
}

/// Creates the working directory if it is missing. The root must still be writable.
fn make_cwd(root: &OwnedFd, path: &str) -> SetupResult<()> {
    let missing = MissingParts { dir_mode: 0o755, ends_in_dir: true };
    let opened = open_or_make(root, Path::new(path), ResolveFlag::RESOLVE_IN_ROOT, missing);
    let result = opened.and_then(|target_fd| if is_dir(target_fd)? { Ok(()) } else { Err(Errno::EEXIST) });
    result.or_container_error("make the working directory", path)
}

// ----------------------------------------------------------------------------------------------------------- mounts

fn open_source(mount: &Mount, users: Option<&UserNamespace<'_>>) -> SetupResult<Option<Tree>> {
    if mount.kind() != MountKind::Bind {
        return Ok(None);
    }

    let tree = if mount.sub_path.is_empty() {
        let path = c_string("mounts.source", &mount.source)?;
        sys::open_tree(AT_FDCWD, &path, mount.recursive).or_node_error("open mount source", &mount.source)?
    } else {
        open_sub_path(mount, users)?
    };
    if let Some(users) = users.filter(|_| mount.idmapped) {
        users.idmap(&tree, mount.recursive, &mount.source)?;
    }

    Ok(Some(tree))
}

/// Opens the `subPath` of a volume. Other containers may change the volume at the same time, so no path is resolved
/// twice (CVE-2017-1002101, CVE-2021-25741).
fn open_sub_path(mount: &Mount, users: Option<&UserNamespace<'_>>) -> SetupResult<Tree> {
    let path = Path::new(&mount.sub_path);
    let subpath_failure = |errno| {
        let failure = SetupError::container(Refused::STEP_SUB_PATH, &mount.sub_path, errno);
        if errno == Errno::EXDEV { failure.because("it leads out of the volume") } else { failure }
    };
    if path.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(subpath_failure(Errno::EINVAL).because("it must be relative and without \"..\""));
    }

    let volume = open_dir(&mount.source)?;
    let dir_mode = fstat(&volume).or_node_error("look at", &mount.source)?.st_mode & 0o7777;
    let missing = MissingParts { dir_mode, ends_in_dir: true };

    // New directories must belong to the pod's root. On disk that is id 0, unless the pod has a user namespace and the
    // volume is not idmapped.
    let owner = users.filter(|_| !mount.idmapped).map_or(0, |users| users.range.first);
    let act_as = |id: u32| sys::set_fs_ids(id).or_node_error("make files as the user", id.to_string());
    if owner != 0 {
        act_as(owner)?;
    }

    let target_fd = open_or_make(&volume, path, ResolveFlag::RESOLVE_BENEATH, missing).map_err(subpath_failure)?;
    if owner != 0 {
        act_as(0)?;
    }
    sys::open_tree(target_fd.as_fd(), c"", mount.recursive).map_err(subpath_failure)
}

fn attributes(mount: &Mount) -> u64 {
    let flag = |on: bool, flag: u64| if on { flag } else { 0 };
    flag(mount.readonly, MOUNT_ATTR_RDONLY)
        | flag(mount.nosuid, MOUNT_ATTR_NOSUID)
        | flag(mount.noexec, MOUNT_ATTR_NOEXEC)
        | flag(!mount.devices, MOUNT_ATTR_NODEV)
}

fn attach_mount(
    root: &OwnedFd,
    mount: &Mount,
    source: Option<Tree>,
    resources: &MountResources<'_>,
) -> SetupResult<()> {
    let target = mount.target.as_str();
    let readonly = if mount.readonly { MOUNT_ATTR_RDONLY } else { 0 };
    let tree = match (mount.kind(), source) {
        (MountKind::Bind, Some(tree)) => {
            let propagation = match mount.propagation() {
                Propagation::None => libc::MS_PRIVATE,
                Propagation::HostToContainer => libc::MS_SLAVE,
                Propagation::Bidirectional => 0,
            };

            // For example, some pods mount the node's /dev/urandom at /dev/random.
            let is_allowed = is_common_device(&fstat(&tree).or_node_error("look at", &mount.source)?);
            let lifted = if is_allowed { MOUNT_ATTR_NODEV } else { 0 };
            let (all, top) = match attributes(mount) & !lifted {
                flags if mount.shallow_readonly => (flags & !MOUNT_ATTR_RDONLY, flags & MOUNT_ATTR_RDONLY),
                flags => (flags, 0),
            };
            sys::set_attributes(&tree, mount.recursive, all, propagation)
                .and_then(|()| sys::set_attributes(&tree, false, top, 0))
                .or_node_error("set flags of", &mount.source)?;
            let target_fd = open_mount_point(root, target, is_dir(&tree).or_node_error("look at", &mount.source)?)?;
            return sys::attach(tree, target_fd).or_node_error("mount on", target);
        }
        (MountKind::Bind, None) => return Err(SetupError::node("open mount source", &mount.source, Errno::EBADF)),
        (MountKind::Tmpfs, _) => {
            let options = file_system_options(&mount.options)?;
            sys::new_mount(c"tmpfs", &options, attributes(mount)).or_container_error("make tmpfs for", target)?
        }
        (MountKind::Proc, _) => {
            sys::new_mount(c"proc", &[], RESTRICTED | readonly).or_node_error("make procfs for", target)?
        }
        (MountKind::Sysfs, _) => {
            sys::new_mount(c"sysfs", &[], RESTRICTED | readonly).or_node_error("make sysfs for", target)?
        }
        (MountKind::Mqueue, _) => {
            sys::new_mount(c"mqueue", &[], RESTRICTED | readonly).or_node_error("make mqueue for", target)?
        }
        (MountKind::SharedMemory, _) => {
            let missing =
                || SetupError::container("mount", "shared memory", Errno::ENOENT).because("the sandbox has none");
            let memory = resources.memory.as_ref().ok_or_else(missing)?;
            sys::set_attributes(memory, false, attributes(mount), 0).or_node_error("set flags of", "shared memory")?;
            let target_fd = open_mount_point(root, target, true)?;
            return sys::attach(memory, target_fd).or_node_error("mount on", target);
        }
        (MountKind::Cgroup, _) => return attach_cgroups(root, target, readonly, resources.cgroups),
        (MountKind::Dev, _) => {
            let target_fd = open_mount_point(root, target, true)?;
            if !mount.devices
                && let Some(dev) = resources.dev.take()
            {
                return sys::attach(dev, target_fd).or_node_error("mount on", target);
            }
            let tty_gid = node_id(resources.users.map(|users| &users.range), TERMINALS_GROUP)?;
            let dev = make_dev(target_fd, tty_gid)?;
            return if mount.devices { attach_node_devices(&dev) } else { Ok(()) };
        }
    };
    let target_fd = open_mount_point(root, target, true)?;
    sys::attach(tree, target_fd).or_node_error("mount on", target)
}

/// Splits options such as `a=b,c` into pairs.
pub fn file_system_options(text: &str) -> SetupResult<Vec<(CString, Option<CString>)>> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts
        .map(|part| match part.split_once('=') {
            Some((key, value)) => Ok((c_string("mounts.options", key)?, Some(c_string("mounts.options", value)?))),
            None => Ok((c_string("mounts.options", part)?, None)),
        })
        .collect()
}

/// Mounts the container's own cgroups. For cgroup v2, this is the cgroup itself. For cgroup v1, it is a tmpfs with one
/// directory for each hierarchy, named as in other runtimes (`memory`, `cpu,cpuacct`).
fn attach_cgroups(root: &OwnedFd, target: &str, readonly: u64, cgroups: &[(String, PathBuf)]) -> SetupResult<()> {
    let bind_mount = |dir: &Path| {
        let path = c_string("cgroup", &dir.to_string_lossy())?;
        let tree = sys::open_tree(AT_FDCWD, &path, false).or_node_error("open cgroup", dir)?;
        sys::set_attributes(&tree, false, RESTRICTED | readonly, libc::MS_PRIVATE).or_node_error("seal", dir)?;
        SetupResult::Ok(tree)
    };

    let target_fd = open_mount_point(root, target, true)?;
    if let [(name, dir)] = cgroups
        && name.is_empty()
    {
        return sys::attach(bind_mount(dir)?, target_fd).or_node_error("mount on", target);
    }

    let options = file_system_options("mode=755,size=64k")?;
    let top = sys::new_mount(c"tmpfs", &options, RESTRICTED).or_node_error("make tmpfs for", target)?;
    sys::attach(&top, target_fd).or_node_error("mount on", target)?;
    for (names, dir) in hierarchies(cgroups) {
        let dir_name = names.join(",");
        // The tmpfs is new, so it has no links that the path could follow.
        mkdirat(&top, dir_name.as_str(), Mode::from_bits_truncate(0o755))
            .or_node_error("make a directory in", target)?;
        let target_fd = openat(&top, dir_name.as_str(), OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty());
        let target_fd = target_fd.or_node_error("open a directory in", target)?;
        sys::attach(bind_mount(dir)?, target_fd).or_node_error("mount on", target)?;
        for name in names.iter().filter(|name| **name != dir_name) {
            symlinkat(dir_name.as_str(), &top, *name).or_node_error("make a link in", target)?;
        }
    }

    sys::set_attributes(&top, false, MOUNT_ATTR_RDONLY, 0).or_node_error("make read-only", target)
}

/// Groups the v1 controllers by the directory that they share.
fn hierarchies(cgroups: &[(String, PathBuf)]) -> Vec<(Vec<&str>, &Path)> {
    let mut all: Vec<(Vec<&str>, &Path)> = Vec::new();
    for (name, dir) in cgroups {
        match all.iter_mut().find(|(_, known)| *known == dir.as_path()) {
            Some((names, _)) => names.push(name),
            None => all.push((vec![name], dir)),
        }
    }
    all
}

// -------------------------------------------------------------------------------------------- hidden and read-only

/// Opens one of the spec's masked or read-only paths. Returns `None` if it does not exist.
fn find_listed(root: &OwnedFd, path: &str) -> SetupResult<Option<OwnedFd>> {
    match open_in_root(root, Path::new(path)) {
        Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
        result => result.map(Some).or_container_error("look for", path),
    }
}

fn make_readonly(root: &OwnedFd, path: &str) -> SetupResult<()> {
    let Some(target_fd) = find_listed(root, path)? else { return Ok(()) };
    let tree = sys::open_tree(target_fd.as_fd(), c"", true).or_node_error("open", path)?;
    sys::set_attributes(&tree, true, MOUNT_ATTR_RDONLY, 0).or_node_error("make read-only", path)?;
    sys::attach(tree, target_fd).or_node_error("mount on", path)
}

/// Masks paths. The same empty directory covers all directories, and `/dev/null` covers all files. Each additional mask
/// is a copy of the first mask of its kind, made after that first mask is attached: kernels before 6.15 cannot copy a
/// detached mount.
fn mask(root: &OwnedFd, paths: &[String]) -> SetupResult<()> {
    let (mut empty, mut null): (Option<Tree>, Option<Tree>) = (None, None);
    for path in paths {
        let Some(target_fd) = find_listed(root, path)? else { continue };
        let is_dir = is_dir(&target_fd).or_node_error("look at", path)?;
        let first_mask = if is_dir { &mut empty } else { &mut null };
        let tree = match first_mask {
            Some(mounted) => sys::open_tree(mounted.as_fd(), c"", false).or_node_error("copy mask for", path)?,
            None if is_dir => {
                let options = file_system_options("mode=755,size=4k,nr_inodes=1")?;
                sys::new_mount(c"tmpfs", &options, RESTRICTED | MOUNT_ATTR_RDONLY)
                    .or_node_error("make mask for", path)?
            }
            None => open_device(open_dir("/dev")?.as_fd(), c"null", 1, 3)?,
        };
        sys::attach(&tree, target_fd).or_node_error("mask", path)?;
        first_mask.get_or_insert(tree);
    }

    Ok(())
}

/// Checks that the working directory is inside the root. It would be outside if a host file descriptor had leaked into
/// the container.
pub fn check_cwd() -> SetupResult<()> {
    let cwd = nix::unistd::getcwd().or_node_error("ask for", "the working directory")?;
    if cwd.as_os_str().as_bytes().starts_with(b"/") {
        return Ok(());
    }
    Err(SetupError::node("stay in", "the container's root", Errno::EXDEV).because("the working directory is outside"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_that_share_a_hierarchy_share_its_mount_point() {
        let group = |name: &str, dir: &str| (name.to_owned(), PathBuf::from(dir));
        let groups = [group("cpu", "/c/x"), group("memory", "/m/x"), group("cpuacct", "/c/x")];
        let wanted = [(vec!["cpu", "cpuacct"], Path::new("/c/x")), (vec!["memory"], Path::new("/m/x"))];
        assert_eq!(hierarchies(&groups), wanted);
    }

    #[test]
    fn options_are_pairs_or_flags() {
        let options = file_system_options("size=64k,newinstance,,mode=1777").expect("fine");
        let text = |option: &(CString, Option<CString>)| format!("{option:?}");
        assert_eq!(options.len(), 3);
        assert!(text(&options[0]).contains("64k") && text(&options[1]).contains("None"));
        assert!(file_system_options("a\0b").is_err());
    }
}
