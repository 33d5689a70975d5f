//! Mounts image volumes and volumes in memory.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;

use minipod_fs::{FileError, file_error};

/// Mounts an image's layers as one read-only directory. Removing the pod's data unmounts it.
pub(super) fn mount_image(dir: &Path, lowers: &[PathBuf]) -> Result<(), FileError> {
    std::fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    if is_mount_point(dir)? {
        return Ok(());
    }

    // Without an upper directory overlayfs needs two lower directories, but an image may have one layer or none. So
    // empty directories are added to the layers of every image.
    let empty = [".empty", ".empty-too"].map(|name| dir.with_file_name(name));
    let empty = &empty[..if lowers.is_empty() { 2 } else { 1 }];
    for dir in empty {
        std::fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    }

    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let open = |path: &Path| open(path, flags, Mode::empty()).map_err(|errno| file_error("open", path)(errno.into()));
    let layers = lowers.iter().chain(empty).map(|layer| open(layer));
    let layers: Vec<OwnedFd> = layers.collect::<Result<_, _>>()?;

    // Uses descriptors, because the options of mount(2) are limited to one page and the paths of many layers are
    // longer.
    let names: Vec<String> = layers.iter().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd())).collect();
    let options = format!("lowerdir={}", names.join(":"));
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("overlay"), dir, Some("overlay"), flags, Some(options.as_str()))
        .map_err(|errno| file_error("mount the image on", dir)(errno.into()))
}

/// Mounts a tmpfs on the directory, unless something is mounted there already. Linux 6.4 and later can keep a tmpfs out
/// of swap, and so off the disk.
pub(super) fn mount_memory(dir: &Path, options: &str) -> Result<(), FileError> {
    /// Set when the kernel has refused `noswap`. A kernel before Linux 6.4 logs each such attempt, so the agent tries
    /// the option only once.
    static LACKS_NOSWAP: AtomicBool = AtomicBool::new(false);
    if is_mount_point(dir)? {
        return Ok(());
    }

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mount_tmpfs = |options: &str| mount(Some("tmpfs"), dir, Some("tmpfs"), flags, Some(options));
    let mut mounted = Err(Errno::EINVAL);
    if !LACKS_NOSWAP.load(Ordering::Relaxed) {
        mounted = mount_tmpfs(&format!("{options},noswap"));
    }
    if mounted == Err(Errno::EINVAL) {
        mounted = mount_tmpfs(options);
        LACKS_NOSWAP.store(mounted.is_ok(), Ordering::Relaxed);
    }

    mounted.map_err(|errno| file_error("mount tmpfs on", dir)(errno.into()))
}

/// Whether the directory is on a different file system from its parent. This is enough to detect a tmpfs, and cheaper
/// than reading the list of all mounts.
///
/// # Errors
/// When the metadata of the directory or of its parent cannot be read.
pub fn is_mount_point(dir: &Path) -> Result<bool, FileError> {
    use std::os::unix::fs::MetadataExt;
    let device = |path: &Path| path.symlink_metadata().map(|meta| meta.dev()).map_err(file_error("look at", path));
    // The path of the parent may end in a link, such as a data directory on another disk.
    Ok(dir.parent().is_none() || device(dir)? != device(&dir.join(".."))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_behind_a_link_to_another_file_system_is_no_mount_point() {
        let dir = tempfile::tempdir().expect("tempdir");
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("/proc/sys", &link).expect("link");
        assert!(!is_mount_point(&link.join("kernel")).expect("looked at"));
        assert!(is_mount_point(Path::new("/proc")).expect("looked at"));
    }

    #[test]
    fn an_image_without_layers_is_an_empty_volume() {
        let dir = tempfile::tempdir().expect("tempdir");
        let volume = dir.path().join("volume");
        mount_image(&volume, &[]).expect("mounted (needs root)");
        let is_mounted = is_mount_point(&volume);
        let entries = std::fs::read_dir(&volume).map(Iterator::count);
        nix::mount::umount2(&volume, nix::mount::MntFlags::MNT_DETACH).expect("unmounted");
        assert!(is_mounted.expect("looked at") && entries.expect("readable") == 0);
    }
}
