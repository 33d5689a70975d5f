//! Opens network namespaces, and runs code inside them.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;

use netlink_sys::Socket;
use nix::libc::NETLINK_ROUTE;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::fstat;

/// An open network namespace. The namespace exists at least as long as this value.
#[derive(Debug)]
pub struct Netns {
    fd: OwnedFd,
    /// See [`Netns::open_socket_ahead`].
    socket: Mutex<Option<Socket>>,
}

impl Netns {
    /// The network namespace of a process. The caller must be sure that the process is still alive, for example because
    /// it holds a pidfd.
    ///
    /// # Errors
    /// When there is no such process.
    pub fn of_pid(pid: u32) -> io::Result<Self> {
        Self::at(Path::new(&format!("/proc/{pid}/ns/net")))
    }

    /// Creates a new namespace.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn create() -> io::Result<Self> {
        let create = || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Self::at(Path::new("/proc/thread-self/ns/net"))
        };
        let inside = thread::Builder::new().name("netns".to_owned()).spawn(create)?;
        inside.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Opens a namespace by its file, such as `/run/netns/x`.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(OwnedFd::from(File::open(path)?).into())
    }

    /// Whether `self` and `other` are the same namespace.
    ///
    /// # Errors
    /// When the kernel cannot read the file's attributes.
    pub fn is(&self, other: &Self) -> io::Result<bool> {
        // A namespace is a file in nsfs. All descriptors of it have the same device and inode number (ioctl_ns(2)).
        let own = fstat(&self.fd)?;
        let its = fstat(&other.fd)?;
        Ok((own.st_dev, own.st_ino) == (its.st_dev, its.st_ino))
    }

    /// Opens a netlink socket in the namespace now, so that the pod which gets the namespace starts faster. After an
    /// error the socket is opened on demand instead.
    #[must_use]
    pub fn open_socket_ahead(self) -> Self {
        Self { socket: Mutex::new(self.netlink_socket().ok()), ..self }
    }

    /// A new netlink socket for the links and routes of the namespace.
    pub(super) fn netlink_socket(&self) -> io::Result<Socket> {
        let opened_ahead = self.socket.lock().unwrap_or_else(PoisonError::into_inner).take();
        opened_ahead.map_or_else(|| self.run(|| Socket::new(NETLINK_ROUTE))?, Ok)
    }

    /// Runs `work` in the namespace, on a new thread that exits afterwards. So no thread that also does other work ever
    /// changes its namespace.
    ///
    /// # Errors
    /// When the thread cannot be started or cannot enter the namespace.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        thread::scope(|scope| {
            let inside = thread::Builder::new().name("netns".to_owned()).spawn_scoped(scope, || {
                setns(&self.fd, CloneFlags::CLONE_NEWNET)?;
                Ok(work())
            })?;
            inside.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl From<OwnedFd> for Netns {
    fn from(fd: OwnedFd) -> Self {
        Self { fd, socket: Mutex::default() }
    }
}

impl AsFd for Netns {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
