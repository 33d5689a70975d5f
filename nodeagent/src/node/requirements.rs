//! Checks that the machine has what every container needs. The checks exercise each feature, because distributions add
//! features to old kernels and leave some out of new ones.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::mounts::{new_mount, set_attributes};
use minipod_podshim::protocol::Limits;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use crate::paths::TRIAL_DIR;
use crate::report::chain;

/// Checks the system calls and the file systems needed to build a container's root. `version` is the kernel version.
///
/// # Errors
/// A message that names the missing feature or privilege.
pub fn check_kernel(version: &str, data_dir: &Path) -> Result<(), String> {
    check_kernel_in(version, data_dir, &data_dir.join(TRIAL_DIR))
}

/// Like [`check_kernel`]. Creates and removes `trial_dir`, which must be on the file system of `data_dir`.
pub(crate) fn check_kernel_in(version: &str, data_dir: &Path, trial_dir: &Path) -> Result<(), String> {
    // The mount is detached, and disappears when its descriptor is closed.
    let mounted = new_mount(c"tmpfs", &[], 0).and_then(|tree| set_attributes(tree, false, libc::MOUNT_ATTR_RDONLY, 0));
    evaluate_kernel(version, mounted, has_overlay())?;
    check_data_dir(data_dir, trial_dir)
}

/// Checks that a container's writable layer can be in the data directory. overlayfs rejects some file systems for that.
fn check_data_dir(data_dir: &Path, trial_dir: &Path) -> Result<(), String> {
    let mounted = try_overlay(trial_dir);
    // The next start removes what remains.
    let _ = minipod_fs::remove::tree(trial_dir);

    // A full or failed disk is a state of its own, in which the trial proves nothing.
    match mounted {
        Ok(Err(errno @ (Errno::EINVAL | Errno::EOPNOTSUPP))) => Err(format!(
            "the file system of {} cannot hold the writable layer of an overlay ({errno}): put the data directory on \
             ext4, xfs or btrfs",
            data_dir.display()
        )),
        _ => Ok(()),
    }
}

/// The inner result is that of the mount, and the outer one that of its preparation.
fn try_overlay(dir: &Path) -> io::Result<Result<(), Errno>> {
    minipod_fs::ignore_absence(minipod_fs::remove::tree(dir))?;

    let mut open_dirs = Vec::new();
    let mut options = Vec::new();
    for name in ["lowerdir", "upperdir", "workdir"] {
        std::fs::create_dir_all(dir.join(name))?;
        // The real path could be too long, or contain a separator.
        let opened = File::open(dir.join(name))?;
        options.push((CString::new(name)?, Some(CString::new(format!("/proc/self/fd/{}", opened.as_raw_fd()))?)));
        open_dirs.push(opened);
    }

    // Without this option, the unmount would flush the whole file system.
    options.push((c"volatile".to_owned(), None));
    Ok(new_mount(c"overlay", &options, 0).map(drop))
}

fn has_overlay() -> bool {
    let listed = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    // The attempt loads the kernel module. It always fails, because it specifies no layers.
    listed.split_whitespace().any(|name| name == "overlay")
        || new_mount(c"overlay", &[], 0).err() != Some(Errno::ENODEV)
}

fn evaluate_kernel(version: &str, mounted: Result<(), Errno>, has_overlay: bool) -> Result<(), String> {
    match mounted {
        Err(Errno::ENOSYS) => Err(format!("Linux {version} lacks mount_setattr: the node needs Linux 5.12 or newer")),
        Err(errno) => Err(format!("the agent may not make mounts ({errno}): in a container, it must be privileged")),
        Ok(()) if !has_overlay => Err(format!("Linux {version} lacks the file system overlay: install its module")),
        Ok(()) => Ok(()),
    }
}

/// Checks that the agent can create the cgroups of pods below `root`. Creates `root` if it is missing.
///
/// # Errors
/// Why it cannot.
pub fn check_cgroups(root: &str) -> Result<(), String> {
    let cgroups = Cgroups::detect().map_err(|error| error.source.to_string())?;
    let group = cgroups.root(root);
    if group.directories().is_empty() {
        group.create(&Limits::default()).map_err(|error| chain(&error))?;
    }
    group.retain_controllers().map_err(|error| chain(&error))?;

    // With cgroup v1, containers can run without the hierarchies that are used only for reporting.
    let needed = group.directories().into_iter().filter(|(name, _)| !["cpuacct", "cpuset"].contains(&name.as_str()));
    for (_, dir) in needed {
        access(&dir, AccessFlags::W_OK).map_err(|errno| format!("write to {}: {errno}", dir.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use nix::mount::{MntFlags, MsFlags, mount, umount2};

    use super::*;

    #[test]
    fn missing_kernel_features_are_reported() {
        for (mounted, has_overlay, lacks) in [
            (Err(Errno::ENOSYS), true, "Linux 5.10.0 lacks mount_setattr: the node needs Linux 5.12 or newer"),
            (Err(Errno::EPERM), true, "it must be privileged"),
            (Ok(()), false, "lacks the file system overlay"),
        ] {
            let problem = evaluate_kernel("5.10.0", mounted, has_overlay).expect_err(lacks);
            assert!(problem.contains(lacks), "{problem}");
        }
    }

    #[test]
    fn a_data_directory_on_overlayfs_is_reported() {
        let top = tempfile::tempdir().expect("a directory");
        let [disk, merged] = ["disk", "merged"].map(|name| top.path().join(name));
        for dir in [&disk, &merged] {
            std::fs::create_dir(dir).expect("created");
        }

        mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), None::<&str>).expect("this test needs root");
        for name in ["lower", "upper", "work"] {
            std::fs::create_dir(disk.join(name)).expect("created");
        }
        let options = format!("lowerdir={0}/lower,upperdir={0}/upper,workdir={0}/work", disk.display());
        mount(Some("overlay"), &merged, Some("overlay"), MsFlags::empty(), Some(options.as_str())).expect("mounted");

        let [on_tmpfs, on_overlay] = [&disk, &merged].map(|dir| check_kernel("of this machine", dir));
        let has_leftover = disk.join(TRIAL_DIR).exists();
        for dir in [&merged, &disk] {
            umount2(dir, MntFlags::MNT_DETACH).expect("unmounted");
        }

        assert_eq!((on_tmpfs, has_leftover), (Ok(()), false));
        assert!(on_overlay.is_err_and(|problem| problem.contains(&format!("the file system of {}", merged.display()))));
    }
}
