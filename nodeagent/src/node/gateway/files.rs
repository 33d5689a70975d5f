//! The state directory of the gateway (the node's ingress proxy), which is also its chroot. Only root writes there.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown};
use std::path::Path;

use minipod_fs::replace::{Fsync, ReadableBy};

/// The routing table, including TLS private keys.
pub const TABLE: &str = "table";
/// The ports that the API server allows.
pub const PORTS: &str = "ports";
/// The lock file of the gateway process, see `node/daemon.rs`.
pub const LOCK: &str = "lock";
/// The Unix socket for control queries.
pub const CONTROL: &str = "control";

/// The id of the gateway's user and group. It is in the range that Debian and systemd keep free, below `nobody`.
pub const USER: u32 = 65_533;

/// Creates the directory, if it is missing. Only root and the gateway may enter it.
pub fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    chown(dir, None, Some(USER))?;
    fs::set_permissions(dir, Permissions::from_mode(0o750))
}

/// Replaces a file atomically. The gateway can read it, whatever the agent's umask is.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    minipod_fs::replace::replace(path, &path.with_extension("new"), bytes, ReadableBy::Group(USER), Fsync::Nothing)
}
