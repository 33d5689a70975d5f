//! Creates the mount points for mounts nested in a read-only volume, such as `/conf/more` within a ConfigMap at
//! `/conf`. The pod supervisor (shim) cannot create them, because it sees the outer volume as the container does.
//!
//! The agent does this only in the pod's own volumes: those with generated files, and emptyDir. It does not write into
//! a PersistentVolumeClaim or a hostPath that is mounted read-only, and it cannot write into an image.

use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use minipod_fs::{FileError, file_error};
use minipod_podshim::protocol::{Mount, MountKind};
use minipod_proto::v1::Pod;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, fstat, mkdirat};

use super::projection::is_projection;
use super::publish::make_mount_point;
use crate::paths::PodPaths;

/// A mount point that a read-only volume must have.
#[derive(Debug, PartialEq, Eq)]
struct MountPoint<'a> {
    /// The mount of the read-only volume.
    outer: &'a Mount,
    inner: &'a Mount,
    /// The path of the mount point within the outer volume.
    path: PathBuf,
}

/// Creates the mount points that a container with these mounts needs. `writing` is the lock for generated files.
///
/// # Errors
/// When a file operation fails.
pub fn prepare(pod: &Pod, paths: &PodPaths, mounts: &[Mount], writing: &Mutex<()>) -> Result<(), FileError> {
    for MountPoint { outer, inner, path } in mount_points(mounts) {
        let dir = Path::new(&outer.source);
        let volume = pod.spec().volumes.iter().find(|volume| paths.volume(&volume.name) == dir);
        let made = match volume {
            Some(volume) if is_projection(volume) => {
                // The inner volume may be on a dead file server, and all pods need this lock.
                let ends_in_dir = is_dir(inner);
                let _guard = writing.lock().unwrap_or_else(PoisonError::into_inner);
                make_mount_point(dir, &path, ends_in_dir)
            }
            Some(volume) if volume.empty_dir.is_some() => make_in_empty_dir(dir, &path, is_dir(inner)),
            _ => Ok(()),
        };
        made.map_err(file_error("make the mount point", &dir.join(&path)))?;
    }

    Ok(())
}

/// The mount points that are directly in a read-only mount. In `mounts`, outer mounts come before inner ones.
fn mount_points(mounts: &[Mount]) -> Vec<MountPoint<'_>> {
    let mut points = Vec::new();
    for (index, inner) in mounts.iter().enumerate() {
        let mut earlier = mounts[..index].iter().rev();
        let around =
            earlier.find_map(|outer| Some((outer, Path::new(&inner.target).strip_prefix(&outer.target).ok()?)));
        let Some((outer, below)) = around else { continue };
        if outer.readonly && outer.kind() == MountKind::Bind && !below.as_os_str().is_empty() {
            let parts = Path::new(&outer.sub_path).components().chain(below.components());
            let path = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
            points.push(MountPoint { outer, inner, path });
        }
    }

    points
}

/// Whether a mount needs a directory as its mount point. The supervisor creates a missing `subPath` as a directory.
fn is_dir(mount: &Mount) -> bool {
    let source = Path::new(&mount.source);
    let source = if mount.sub_path.is_empty() { source.to_owned() } else { source.join(&mount.sub_path) };
    mount.kind() != MountKind::Bind || source.metadata().ok().is_none_or(|meta| meta.is_dir())
}

/// Creates the missing parts of `path`, with the mode of the volume. Other containers can write to the volume, so this
/// follows no symbolic link. If a link or a file blocks the path, the supervisor resolves or reports it.
fn make_in_empty_dir(volume: &Path, path: &Path, ends_in_dir: bool) -> io::Result<()> {
    let directory = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let mut dir = open(volume, directory, Mode::empty())?;
    let mode = Mode::from_bits_truncate(fstat(&dir)?.st_mode);
    let mut names = path.iter().peekable();
    while let Some(name) = names.next() {
        if names.peek().is_none() && !ends_in_dir {
            let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
            return match openat(&dir, name, flags, Mode::from_bits_truncate(0o644)) {
                Ok(_) | Err(Errno::EEXIST) => Ok(()),
                Err(errno) => Err(errno.into()),
            };
        }

        let is_new = match mkdirat(&dir, name, mode) {
            Ok(()) => true,
            Err(Errno::EEXIST) => false,
            Err(errno) => return Err(errno.into()),
        };

        dir = match openat(&dir, name, directory, Mode::empty()) {
            Ok(next) => next,
            Err(Errno::ELOOP | Errno::ENOTDIR) => return Ok(()),
            Err(errno) => return Err(errno.into()),
        };
        if is_new {
            // The umask has restricted the mode.
            fchmod(&dir, mode)?;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_belongs_to_the_nearest_mount_around_it() {
        let bind = |target: &str, sub_path: &str, readonly| Mount {
            kind: MountKind::Bind.into(),
            target: target.into(),
            sub_path: sub_path.into(),
            readonly,
            ..Mount::default()
        };
        let mounts = [
            bind("/conf", "", true),
            bind("/config", "", true),
            bind("/part", "./a/b", true),
            bind("/conf/rw", "", false),
            bind("/part/x", "", true),
            bind("/conf/rw/in", "", true),
            bind("/conf/d/e", "", true),
            bind("/part/x/y", "", true),
        ];
        let points = mount_points(&mounts);
        let found: Vec<String> = points.iter().map(|it| format!("{} {}", it.outer.target, it.path.display())).collect();
        assert_eq!(found, ["/conf rw", "/part a/b/x", "/conf d/e", "/part/x y"]);
    }

    #[test]
    fn a_symlink_in_an_empty_dir_is_not_followed() {
        let dir = tempfile::tempdir().expect("tempdir");
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).expect("made");
        std::os::unix::fs::symlink(dir.path(), volume.join("up")).expect("linked");
        for (path, ends_in_dir) in [("a/b", true), ("a/file", false), ("a/file", false), ("up/out", true)] {
            make_in_empty_dir(&volume, Path::new(path), ends_in_dir).expect(path);
        }
        assert!(volume.join("a/b").is_dir() && volume.join("a/file").is_file());
        assert!(!dir.path().join("out").exists());
    }
}
