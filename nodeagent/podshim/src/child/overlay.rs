//! Mounts the container's root file system, from the image's layers and a writable directory, or from a single
//! directory. `or_node_error` blames a failed step on the node rather than the container.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use libc::MOUNT_ATTR_NODEV;
use minipod_podshim::protocol::Rootfs;
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::mount::{MsFlags, mount};

use super::report::{Context as _, SetupError, SetupResult, c_string};
use super::rootfs::open_dir;
use super::users::UserNamespace;
use crate::sys;

/// mount(2) accepts one page of options, including the terminating NUL, and silently truncates the rest.
const MAX_OPTIONS_BYTES: usize = 4095;

/// The directory that becomes the root directly, without an overlay.
fn single_directory(root: &Rootfs) -> Option<&String> {
    match (root.lowers.as_slice(), root.upper.as_str()) {
        ([only], "") => Some(only),
        _ => None,
    }
}

/// For a pod with a user namespace: mounts an idmapped copy over each layer, which shows the files' owners as the pod's
/// ids. An overlayfs itself cannot be idmapped, but it finds these copies under the layers' paths. The copies need no
/// cleanup: they disappear when the process unmounts the node's root.
pub fn idmap_layers(root: &Rootfs, users: &UserNamespace<'_>) -> SetupResult<()> {
    if single_directory(root).is_some() {
        return Ok(());
    }

    let mut dirs: BTreeSet<&Path> = root.lowers.iter().map(Path::new).collect();
    if !root.upper.is_empty() {
        // overlayfs requires that `upper` and `work` are on the same mount, so idmap their common parent.
        let of_upper = Path::new(&root.upper).parent();
        let of_work = Path::new(&root.work).parent();
        let not_siblings =
            || SetupError::node("use", &root.work, Errno::EINVAL).because("it is not beside the upper directory");
        dirs.insert(of_upper.filter(|dir| of_work == Some(*dir)).ok_or_else(not_siblings)?);
    }

    for dir in dirs {
        let text = dir.to_string_lossy();
        let tree = sys::open_tree(AT_FDCWD, &c_string("root", &text)?, false).or_node_error("open layer", dir)?;
        users.idmap(&tree, false, dir)?;
        sys::attach(tree, open_dir(&text)?).or_node_error("mount on", dir)?;
    }

    Ok(())
}

/// Mounts the root file system on `root.target`. Returns a handle on the mounted root.
pub fn mount_root(root: &Rootfs, users: Option<&UserNamespace<'_>>) -> SetupResult<OwnedFd> {
    if root.lowers.is_empty() {
        return Err(SetupError::container("read", "root", Errno::EINVAL).because("the image has no layers"));
    }

    let tree = match single_directory(root) {
        Some(only) => {
            let path = c_string("root.lowers", only)?;
            let tree = sys::open_tree(AT_FDCWD, &path, true).or_node_error("open root directory", only)?;
            if let Some(users) = users {
                users.idmap(&tree, true, only)?;
            }
            let flags = if root.devices { 0 } else { MOUNT_ATTR_NODEV };
            sys::set_attributes(&tree, true, flags, libc::MS_PRIVATE).or_node_error("seal", only)?;
            Some(tree)
        }
        None => {
            let too_old = |failure: SetupError| match failure.0.errno {
                libc::EINVAL if users.is_some() => {
                    failure.because("overlayfs takes layers with the pod's user ids from Linux 5.19 on")
                }
                _ => failure,
            };
            mount_overlay(root).map_err(too_old)?;
            None
        }
    };
    if let Some(tree) = tree {
        let target = open_dir(&root.target)?;
        sys::attach(tree, target).or_node_error("mount root directory on", &root.target)?;
    }

    open_dir(&root.target)
}

fn mount_overlay(root: &Rootfs) -> SetupResult<()> {
    // These descriptors are needed only for the mount call.
    let lowers = root.lowers.iter().map(|dir| open_dir(dir)).collect::<SetupResult<Vec<OwnedFd>>>()?;
    let upper_and_work = open_upper(root)?;
    let mut options = format!("lowerdir={}", lowers.iter().map(fd_path).collect::<Vec<_>>().join(":"));
    if let Some((upper, work)) = &upper_and_work {
        options.push_str(&format!(",upperdir={},workdir={}", fd_path(upper), fd_path(work)));
    }
    if options.len() + ",volatile".len() > MAX_OPTIONS_BYTES {
        let text = format!("{} layers need {} bytes of mount options", lowers.len(), options.len());
        return Err(SetupError::container("mount overlay", &root.target, Errno::E2BIG).because(&text));
    }

    let flags = if root.devices { MsFlags::empty() } else { MsFlags::MS_NODEV };
    let mount_with =
        |options: &str| mount(Some("overlay"), root.target.as_str(), Some("overlay"), flags, Some(options));
    let mut result = Err(Errno::EINVAL);
    if upper_and_work.is_some() {
        // With `volatile`, overlayfs flushes nothing to disk. That is safe: after a machine crash the writable layer is
        // discarded. Kernels without the option return EINVAL.
        result = mount_with(&format!("{options},volatile"));
    }

    if result == Err(Errno::EINVAL) {
        result = mount_with(&options);
    }
    result.or_node_error("mount overlay", &root.target)
}

/// Opens the writable layer and the work directory of overlayfs. Returns `None` if the root has no writable layer.
fn open_upper(root: &Rootfs) -> SetupResult<Option<(OwnedFd, OwnedFd)>> {
    if root.upper.is_empty() {
        return Ok(None);
    }
    // An earlier start that failed may have mounted this layer with the `volatile` option. overlayfs then leaves a
    // marker and refuses to mount the layer again, so remove the marker.
    let marker = Path::new(&root.work).join("work/incompat");
    minipod_fs::ignore_absence(std::fs::remove_dir_all(&marker)).or_node_error("remove", &marker)?;
    Ok(Some((open_dir(&root.upper)?, open_dir(&root.work)?)))
}

/// A short path to an open directory. The full paths of many layers would not fit into a page, and could contain
/// overlayfs's separators.
fn fd_path(dir: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", dir.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use nix::mount::{MntFlags, umount2};

    use super::*;

    /// The image store accepts 128 layers and may add a generated one. The layers' full paths alone would be longer
    /// than two pages.
    #[test]
    fn an_image_of_very_many_layers_becomes_a_root() {
        let dir = tempfile::tempdir().expect("tempdir");
        let location = |name: &str| {
            let location = dir.path().join(name);
            std::fs::create_dir_all(&location).expect("make");
            location.to_string_lossy().into_owned()
        };
        let lowers: Vec<String> = (0..129).map(|number| location(&format!("a:b,c\\d/{number:064}/fs"))).collect();
        for (number, lower) in lowers.iter().enumerate() {
            std::fs::write(Path::new(lower).join(number.to_string()), "").expect("write");
        }

        let target = location("root");
        for (upper, work) in [(location("upper"), location("work")), (String::new(), String::new())] {
            let root = Rootfs { lowers: lowers.clone(), upper, work, target: target.clone(), ..Rootfs::default() };
            let mounted = mount_root(&root, None).map(drop);
            let files = std::fs::read_dir(&target).expect("list").count();
            // An error means that nothing is mounted there.
            let _ = umount2(target.as_str(), MntFlags::MNT_DETACH);
            mounted.expect("mount (needs root)");
            assert_eq!(files, lowers.len());
        }
    }
}
