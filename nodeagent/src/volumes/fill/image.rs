//! Populates an empty volume with a directory from a container image.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use minipod_fs::lookup::open_within;
use minipod_podshim::protocol::IdRange;
use minipod_tree_copy::{Builder, FileKind, Walker};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag};

use super::empty::{EmptyVolume, path_of};
use crate::volumes::mounts::mount_image;
use crate::volumes::removal::unmount_below;

/// The owner that a container sees for files of users outside of its user namespace, as with the kernel.
pub const NOBODY: u32 = 65_534;

/// Maps a user or group id in the pod to the id stored in the volume. `users` is `None` unless the volume stores host
/// ids.
#[must_use]
pub fn stored_id(users: Option<IdRange>, id: u32) -> u32 {
    users.map_or(id, |users| users.outside(id).unwrap_or(users.first.saturating_add(NOBODY)))
}

/// The mount of an image, which is unmounted on drop. It must last for the whole copy: on a detached mount, the kernel
/// refuses to resolve `..` in a link.
#[derive(Debug)]
struct ImageMount(PathBuf);

impl Drop for ImageMount {
    fn drop(&mut self) {
        // Anything that stays mounted is unmounted when the pod is removed.
        let _ = unmount_below(&self.0);
    }
}

/// An open directory of an image.
#[derive(Debug)]
pub struct ImageDirectory {
    handle: OwnedFd,
    _mount: ImageMount,
}

/// Opens `path` in the image with these layers, as a container would. `None` if it is not a directory.
///
/// # Errors
/// When the image cannot be mounted or read.
pub fn open_directory(layers: &[PathBuf], mount_point: &Path, path: &str) -> io::Result<Option<ImageDirectory>> {
    unmount_below(mount_point).and_then(|()| mount_image(mount_point, layers)).map_err(io::Error::other)?;
    let mount = ImageMount(mount_point.to_owned());
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC).resolve(resolve);
    let opened = open_within(File::open(mount_point)?, path, how);
    match opened {
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => Ok(None),
        handle => Ok(Some(ImageDirectory { handle: handle?, _mount: mount })),
    }
}

/// Copies the content, owner and mode of `dir` to the volume. See [`stored_id`] for `users`.
///
/// # Errors
/// When a file cannot be copied, or `stop` is set.
pub fn copy_directory(
    dir: &ImageDirectory,
    volume: EmptyVolume,
    users: Option<IdRange>,
    stop: &AtomicBool,
) -> io::Result<()> {
    let from = path_of(&dir.handle);
    if std::fs::read_dir(&from)?.next().is_none() {
        let found = from.metadata()?;
        return volume.own((stored_id(users, found.uid()), stored_id(users, found.gid()), found.mode()));
    }
    let keeps_attributes = volume.has_attributes();
    volume.fill(|new| copy_tree(&from, &path_of(new), (users, keeps_attributes), stop)).map(drop)
}

fn copy_tree(
    from: &Path,
    to: &Path,
    (users, keeps_attributes): (Option<IdRange>, bool),
    stop: &AtomicBool,
) -> io::Result<()> {
    let mut walker = Walker::new(from).map_err(io::Error::other)?;
    let mut builder = Builder::new(to).map_err(io::Error::other)?;
    let mut buffer = vec![0; 64 << 10];
    let check_cancelled = || if stop.load(Ordering::Relaxed) { Err(io::Error::other("given up")) } else { Ok(()) };
    while let Some(entry) = walker.next() {
        check_cancelled()?;
        let mut entry = entry.map_err(io::Error::other)?;

        // A device file would give the pod access to a host device.
        if matches!(entry.kind, FileKind::CharDevice(_) | FileKind::BlockDevice(_)) {
            continue;
        }

        let attributes = &mut entry.attributes;
        (attributes.uid, attributes.gid) = (stored_id(users, attributes.uid), stored_id(users, attributes.gid));
        attributes.xattrs.retain(|(name, _)| keeps_attributes && name == b"security.capability");
        let Some(mut copy) = builder.add(&entry).map_err(io::Error::other)? else { continue };
        let mut file = walker.open(&entry).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
        while let length @ 1.. = file.read(&mut buffer)? {
            check_cancelled()?;
            copy.write(&buffer[..length]).map_err(io::Error::other)?;
        }
        copy.finish().map_err(io::Error::other)?;
    }

    builder.finish().map_err(io::Error::other)
}
