//! Creates terminals in a container's own devpts. The container may have tampered with its /dev, so the code checks
//! what it opens. `or_node_error` and `or_container_error` record whether the node or the container is to blame for a
//! failure.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use minipod_podshim::fd_passing;
use minipod_podshim::protocol::Window;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::socket::MsgFlags;
use nix::sys::stat::{Mode, SFlag, fstat, major, minor};
use nix::sys::statfs::fstatfs;
use nix::unistd::{Uid, fchown};

use crate::child::report::{Context as _, SetupError, SetupResult};
use crate::sys;

/// `DEVPTS_SUPER_MAGIC` from the kernel's linux/magic.h.
const DEVPTS_MAGIC: i64 = 0x1cd1;
/// The device number (major, minor) of every `ptmx`.
const PTMX_MAJOR: u64 = 5;
const PTMX_MINOR: u64 = 2;

/// Creates a terminal in the container of the process `pid`. Returns its non-blocking master side and the slave side,
/// which belongs to `owner`.
///
/// The path is resolved within the container's root. The result must be the `ptmx` device of a devpts file system,
/// because the container may have replaced it.
pub fn open_in(pid: u32, owner: u32, window: Window) -> SetupResult<(OwnedFd, OwnedFd)> {
    open_below(&format!("/proc/{pid}/root"), owner, window)
}

/// As [`open_in`], below the directory `root`. `/` is this process's own root.
pub fn open_below(root: &str, owner: u32, window: Window) -> SetupResult<(OwnedFd, OwnedFd)> {
    let path = "/dev/pts/ptmx";
    let root = open(root, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty());
    let root = root.or_node_error("open", "the container's root")?;
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let handle = openat2(&root, path, OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve));
    check_multiplexer(&handle.or_container_error("find", path)?)?;

    // Open `ptmx` again by its path. The descriptor with O_PATH could only be opened through /proc, and the kernel
    // would find no devpts there.
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let master = openat2(&root, path, OpenHow::new().flags(flags).resolve(resolve)).or_container_error("open", path)?;
    check_multiplexer(&master)?;
    sys::unlock_terminal(master.as_fd()).or_node_error("unlock", "a terminal")?;

    let terminal = sys::open_terminal_peer(master.as_fd()).or_node_error("open", "a terminal")?;
    fchown(&terminal, Some(Uid::from_raw(owner)), None).or_node_error("give away", "a terminal")?;
    resize(master.as_fd(), window).or_node_error("set the size of", "a terminal")?;
    Ok((master, terminal))
}

fn check_multiplexer(file: &OwnedFd) -> SetupResult<()> {
    let stat = fstat(file).or_node_error("look at", "/dev/pts/ptmx")?;
    let is_device = SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits()) == SFlag::S_IFCHR;
    let kind = fstatfs(file).or_node_error("look at", "/dev/pts/ptmx")?.filesystem_type().0;
    if is_device && major(stat.st_rdev) == PTMX_MAJOR && minor(stat.st_rdev) == PTMX_MINOR && kind == DEVPTS_MAGIC {
        return Ok(());
    }
    let failure = SetupError::container("make a terminal", "/dev/pts/ptmx", Errno::ENODEV);
    Err(failure.because("the container has put something else in its place"))
}

/// Sends a terminal to the process at the other end of the socket.
///
/// # Errors
/// If the system call fails.
pub fn send(to: &UnixStream, terminal: &OwnedFd) -> std::io::Result<()> {
    Ok(fd_passing::send(to, b"t", &[terminal.as_fd()])?)
}

/// Receives a terminal that was already sent. Does not block.
///
/// # Errors
/// The OS error, or `InvalidData` if there is no terminal.
pub fn receive(from: &UnixStream) -> std::io::Result<OwnedFd> {
    let (_, descriptors) = fd_passing::receive(from, &mut [0], MsgFlags::MSG_DONTWAIT)?;
    descriptors.into_iter().next().ok_or_else(|| std::io::ErrorKind::InvalidData.into())
}

/// Sets the size of a terminal. 0 rows or columns mean that the size is unknown.
///
/// # Errors
/// If the system call fails.
pub fn resize(terminal: BorrowedFd<'_>, window: Window) -> nix::Result<()> {
    let number = |value: u32| u16::try_from(value).unwrap_or(u16::MAX);
    sys::set_terminal_size(terminal, number(window.rows), number(window.columns))
}
