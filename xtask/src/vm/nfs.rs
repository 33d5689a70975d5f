//! Puts the NFS server and client binaries on the virtual machine's disk. Their packages are unpacked and not
//! installed, because an installation would start a server on this machine.

use super::{copy_into, disk};
use crate::{images, setup};
use std::fs;
use std::path::Path;

const PACKAGES: [&str; 3] = ["nfs-common", "nfs-kernel-server", "mount"];
/// busybox's `mount` does not run `mount.nfs`.
const PROGRAMS: [&str; 5] = ["mount", "mount.nfs", "exportfs", "rpc.mountd", "rpc.nfsd"];
const SETTINGS: [&str; 3] = ["/etc/netconfig", "/etc/protocols", "/etc/services"];

/// Adds the files to the tree `root`.
pub fn add(root: &Path) -> Result<(), String> {
    setup::install(setup::NFS_LIBRARIES)?;
    let unpacked = root.with_file_name("nfs");
    setup::unpack(&PACKAGES, &root.with_file_name("nfs-packages"), &unpacked)?;
    disk::make_dir(&root.join("sbin"))?;
    for name in PROGRAMS {
        let mut places = ["sbin", "bin", "usr/sbin", "usr/bin"].iter().map(|dir| unpacked.join(dir).join(name));
        let program = places.find(|path| path.is_file()).ok_or_else(|| format!("{PACKAGES:?} have no {name}"))?;
        for library in images::shared_libraries(&program)? {
            copy_into(root, &library)?;
        }
        fs::copy(&program, root.join("sbin").join(name)).map_err(|e| format!("copy {}: {e}", program.display()))?;
    }

    SETTINGS.iter().try_for_each(|file| copy_into(root, Path::new(file)).map(drop))
}
