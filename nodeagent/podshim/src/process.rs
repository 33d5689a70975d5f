//! Identifies processes reliably. A PID alone is not enough, because the kernel may have reused it in the meantime.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::errno::Errno;

/// A handle on a process (pidfd). It always refers to the same process, even if the kernel reuses the PID.
#[derive(Debug)]
pub struct Pidfd(OwnedFd);

impl Pidfd {
    /// Opens the process that currently has this PID.
    ///
    /// # Errors
    /// `ESRCH` if there is none.
    pub fn open(pid: u32) -> io::Result<Self> {
        // SAFETY: pidfd_open(2) takes two integers and accesses no memory of this process.
        let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
        let fd = i32::try_from(Errno::result(fd)?).map_err(|_| Errno::EBADF)?;
        // SAFETY: the call succeeded, so `fd` is a new descriptor that nothing else owns.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Wraps a pidfd that clone3 has returned.
    #[must_use]
    pub fn from_fd(fd: OwnedFd) -> Self {
        Self(fd)
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// `ESRCH` if the process has exited, `EINVAL` if the signal does not exist.
    pub fn signal(&self, signal: i32) -> io::Result<()> {
        let no_info = std::ptr::null::<libc::siginfo_t>();
        // SAFETY: the descriptor is open, and without a siginfo pidfd_send_signal(2) reads no memory of this process.
        let sent = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, self.0.as_raw_fd(), signal, no_info, 0) };
        Errno::result(sent)?;
        Ok(())
    }
}

impl AsFd for Pidfd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The start time of a process, in clock ticks since boot. Together with the PID and [`boot_id`] it identifies the
/// process. `None` if there is no such process.
#[must_use]
pub fn start_ticks(pid: u32) -> Option<u64> {
    ProcessInfo::of(pid).map(|process| process.start_ticks)
}

/// A process with its parent and session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessInfo {
    /// Its process id.
    pub pid: u32,
    /// Its parent's process id.
    pub parent: u32,
    /// Its session ID (setsid(2)), which is the PID of the session leader.
    pub session: u32,
    /// Its start time, see [`start_ticks`].
    pub start_ticks: u64,
}

impl ProcessInfo {
    /// Reads a process's entry in /proc. `None` if there is no such process.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        Self::read(pid, &std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    /// Reads fields 4, 6 and 22 of proc_pid_stat(5). Field 2 is the command name in parentheses, which may contain any
    /// character.
    fn read(pid: u32, stat: &str) -> Option<Self> {
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(1);
        let parent = fields.next()?.parse().ok()?;
        let session = fields.nth(1)?.parse().ok()?;
        Some(Self { pid, parent, session, start_ticks: fields.nth(15)?.parse().ok()? })
    }
}

/// Opens the process `pid`, but only if its start time is `ticks` (see `start_ticks`).
#[must_use]
pub fn same_process(pid: u32, ticks: u64) -> Option<Pidfd> {
    // Open the pidfd before checking the start time. If the check succeeds, the descriptor refers to the right process.
    let pidfd = Pidfd::open(pid).ok()?;
    (pid != 0 && ticks != 0 && start_ticks(pid) == Some(ticks)).then_some(pidfd)
}

/// The id of the machine's current boot. Empty if it cannot be read from procfs.
#[must_use]
pub fn boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_process_name_is_parsed() {
        let stat = "7 (a) b (c) S 1 6 5 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 4242 1 1";
        assert_eq!(ProcessInfo::read(7, stat), Some(ProcessInfo { pid: 7, parent: 1, session: 5, start_ticks: 4242 }));
        assert_eq!(ProcessInfo::read(7, "7 (x"), None);
        assert_eq!(ProcessInfo::read(7, ""), None);
    }

    #[test]
    fn a_process_is_identified_by_its_start_time() {
        let me = std::process::id();
        let ticks = start_ticks(me).expect("procfs is mounted");
        assert!(same_process(me, ticks).is_some());
        assert!(same_process(me, ticks + 1).is_none());
        assert!(same_process(0, 0).is_none());
    }
}
