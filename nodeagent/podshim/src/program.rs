//! Starts the pod supervisor binary (the shim, parent of the pod's containers) so that no container can modify it.
//!
//! A container can execute `/proc/self/exe` of the supervisor and then reach the binary's file through that process
//! (CVE-2019-5736). So the node agent starts the supervisor from a separate read-only mount that is attached to no
//! directory.

use std::ffi::CString;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;

use crate::mounts::{open_tree, set_attributes};

/// A binary that can be started as long as this value exists.
#[derive(Debug)]
pub struct Program {
    path: PathBuf,
    mount: Option<OwnedFd>,
}

impl Program {
    /// Creates a read-only mount of the binary at `path`. If the file at `path` is replaced later, this value still
    /// refers to the original file.
    ///
    /// # Errors
    /// If the kernel cannot create such a mount. Linux 5.12 or later is needed.
    pub fn sealed(path: &Path) -> Result<Self, Errno> {
        let name = CString::new(path.as_os_str().as_bytes()).map_err(|_| Errno::EINVAL)?;
        let mount = open_tree(AT_FDCWD, &name, false)?;
        set_attributes(&mount, false, libc::MOUNT_ATTR_RDONLY, 0)?;
        Ok(Self { path: path.to_owned(), mount: Some(mount) })
    }

    /// The binary at `path`, without protection. Each start uses the file that is at `path` at that time.
    #[must_use]
    pub fn plain(path: PathBuf) -> Self {
        Self { path, mount: None }
    }

    /// The binary's path, for messages.
    #[must_use]
    pub fn name(&self) -> &Path {
        &self.path
    }

    /// The path that a child of this process must execute.
    #[must_use]
    pub fn executable(&self) -> PathBuf {
        let sealed = self.mount.as_ref().map(|mount| format!("/proc/self/fd/{}", mount.as_raw_fd()).into());
        sealed.unwrap_or_else(|| self.path.clone())
    }
}
