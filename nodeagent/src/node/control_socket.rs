//! The Unix sockets over which the agent queries its node daemons.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, UnixAddr};

/// The agent does not trust the unprivileged gateway process.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// Atomically replaces the previous daemon's socket.
pub(super) fn listen(path: &Path) -> io::Result<UnixListener> {
    let temp_path = path.with_extension("new");
    // The file exists only if a daemon was killed here.
    let _ = fs::remove_file(&temp_path);
    let listener = UnixListener::bind(&temp_path)?;
    fs::set_permissions(&temp_path, fs::Permissions::from_mode(0o600))?;
    fs::rename(temp_path, path)?;
    Ok(listener)
}

/// Sends a request, and reads until the daemon closes the connection. Fails with [`io::ErrorKind::WouldBlock`] if one
/// step takes longer than `timeout`.
pub(super) fn query(path: &Path, request: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let unconnected = socket::socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    let mut stream = UnixStream::from(unconnected);
    stream.set_read_timeout(Some(timeout))?;
    // This also limits `connect`, which blocks once a hung daemon's backlog is full.
    stream.set_write_timeout(Some(timeout))?;
    socket::connect(stream.as_raw_fd(), &UnixAddr::new(path)?)?;

    stream.write_all(request)?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response)?;
    Ok(response)
}
