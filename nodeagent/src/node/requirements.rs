//! Checks that the machine has what every container needs. The checks exercise each feature, because distributions add
//! features to old kernels and leave some out of new ones.

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::mounts::{new_mount, set_attributes};
use minipod_podshim::protocol::Limits;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use crate::report::chain;

/// Checks the system calls and the file system needed to build a container's root. `version` is the kernel version.
///
/// # Errors
/// A message that names the missing feature or privilege.
pub fn check_kernel(version: &str) -> Result<(), String> {
    // The mount is detached, and disappears when its descriptor is closed.
    let mounted = new_mount(c"tmpfs", &[], 0).and_then(|tree| set_attributes(tree, false, libc::MOUNT_ATTR_RDONLY, 0));
    evaluate_kernel(version, mounted, has_overlay())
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

    // With cgroup v1, containers can run without the hierarchies that are used only for reporting.
    let needed = group.directories().into_iter().filter(|(name, _)| !["cpuacct", "cpuset"].contains(&name.as_str()));
    for (_, dir) in needed {
        access(&dir, AccessFlags::W_OK).map_err(|errno| format!("write to {}: {errno}", dir.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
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
        assert_eq!(check_kernel("of this machine"), Ok(()), "this test needs root");
    }
}
