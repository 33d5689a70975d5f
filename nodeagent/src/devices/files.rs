//! Finds the host device files that a container can reach through its devices and mounts.
//!
//! Other runtimes allow a device by its number, at any path. minipod's container mounts are `nodev` instead, so each
//! path to an allowed device needs its own entry in the container's spec.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};
use minipod_podshim::protocol::{ContainerSpec, Device, DeviceNumber, Mount, MountKind};

use crate::paths::path_text;

/// These directory entries contain the host's terminals or its users' files.
const EXCLUDED_ENTRIES: [&str; 5] = ["console", "pts", "shm", "mqueue", "fd"];

/// Returns the device itself or, if its path is a directory, all device files below it. Does not follow links.
pub(super) fn expand(device: Device) -> Result<Vec<Device>, FileError> {
    let top = Path::new(&device.host_path);
    if device.number.is_some() || !top.is_dir() {
        return Ok(vec![device]);
    }

    let mut found = Vec::new();
    let mut dirs = vec![(top.to_owned(), PathBuf::from(&device.container_path))];
    while let Some((dir, in_container)) = dirs.pop() {
        for entry in dir.read_dir().map_err(file_error("list the devices in", &dir))?.flatten() {
            let target = in_container.join(entry.file_name());
            match entry.file_type() {
                _ if EXCLUDED_ENTRIES.iter().any(|name| entry.file_name() == *name) => {}
                Ok(kind) if kind.is_dir() => dirs.push((entry.path(), target)),
                Ok(kind) if !kind.is_symlink() && number_at(&entry.path()).is_some() => {
                    found.push(Device {
                        host_path: path_text(&entry.path()),
                        container_path: path_text(&target),
                        ..device.clone()
                    });
                }
                _ => {}
            }
        }
    }

    if found.is_empty() {
        return Err(file_error("list the devices in", top)(io::Error::other("the directory has no device file")));
    }
    Ok(found)
}

/// Adds a device to the spec, unless another one has its path.
pub(super) fn add(spec: &mut ContainerSpec, device: Device) {
    if spec.devices.iter().all(|other| Path::new(&other.container_path) != Path::new(&device.container_path)) {
        spec.devices.push(device);
    }
}

/// Adds each device again at every path where a mount exposes it, with the same permissions. The pod supervisor (shim)
/// creates it from its original path, so a container cannot gain another device by changing a volume in the meantime.
pub(super) fn add_other_paths(spec: &mut ContainerSpec) {
    for device in spec.devices.clone() {
        let file = Path::new(&device.host_path).canonicalize().unwrap_or_default();
        let Some(number) = device.number.or_else(|| number_at(&file)) else { continue };
        for index in (0..spec.mounts.len()).rev() {
            let Some(path) = path_in(&spec.mounts[index], &file, number) else { continue };
            if spec.mounts[index + 1..].iter().any(|later| path.starts_with(&later.target)) {
                continue;
            }
            if path == Path::new(&spec.mounts[index].target) {
                spec.mounts.remove(index);
            }
            add(spec, Device { container_path: path_text(&path), ..device.clone() });
        }
    }
}

/// The path at which a `nodev` mount exposes this device. The mount's source is the device or a directory above it.
fn path_in(mount: &Mount, file: &Path, number: DeviceNumber) -> Option<PathBuf> {
    if mount.kind() != MountKind::Bind || mount.devices {
        return None;
    }

    let source: PathBuf = Path::new(&mount.source).iter().chain(Path::new(&mount.sub_path)).collect();
    if let Some(found) = number_at(&source) {
        return (found == number).then(|| PathBuf::from(&mount.target));
    }

    let rest = file.strip_prefix(source.canonicalize().ok()?).ok()?;
    let is_shown = mount.recursive || source.metadata().ok()?.dev() == file.metadata().ok()?.dev();
    is_shown.then(|| Path::new(&mount.target).join(rest))
}

fn number_at(path: &Path) -> Option<DeviceNumber> {
    let found = path.metadata().ok()?;
    let is_block = found.file_type().is_block_device();
    let number = DeviceNumber { is_block, major: libc::major(found.rdev()), minor: libc::minor(found.rdev()) };
    (is_block || found.file_type().is_char_device()).then_some(number)
}
