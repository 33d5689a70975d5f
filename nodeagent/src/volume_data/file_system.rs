//! Reports the file system of a backup directory. Backups on a network share survive the loss of this node.

use std::path::Path;
use std::{fs, io};

use minipod_fs::{file_error, mountinfo};
use minipod_proto::volume_work::Report;
use tonic::Status;

use super::channel::failed;
use crate::kubelet_dirs::mount_id;

pub(super) fn describe(directory: &Path) -> Result<Report, Status> {
    let kind = file_system_of(directory).map_err(file_error("find the file system of", directory)).map_err(failed)?;

    Ok(Report::FileSystem { kind })
}

fn file_system_of(directory: &Path) -> io::Result<String> {
    let id = mount_id(directory)?;
    let mounts = fs::read(mountinfo::OF_PROCESS)?;
    let mount = mountinfo::parse(&mounts).find(|mount| mount.id == id).ok_or(io::ErrorKind::NotFound)?;

    Ok(String::from_utf8_lossy(mount.file_system).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_the_file_system_of_its_innermost_mount() {
        assert_eq!(file_system_of(Path::new("/proc/self/task")).expect("a mount"), "proc");
        assert!(describe(Path::new("/proc/missing")).is_err());
    }
}
