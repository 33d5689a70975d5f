//! System calls that the nix crate does not offer, or that a process must not use through nix after clone3. For
//! example, glibc's `setresuid` applies the change to every thread of the process. A process from clone3 has only one
//! thread, but glibc does not know this.
//!
//! The caller is a pod's *supervisor*, the process that runs the pod's containers, or one of its children before exec.
//! A node has many supervisors, so some functions here serve to save memory.

use std::ffi::CString;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::ptr;

use nix::errno::Errno;
use nix::unistd::{Gid, SysconfVar, Uid, setfsgid, setfsuid, sysconf};

pub use minipod_podshim::mounts::{Tree, attach, new_mount, open_tree, set_attributes, set_idmap};

/// The result of a system call.
pub type Result<T> = std::result::Result<T, Errno>;

/// The two sides of a clone.
#[derive(Debug)]
pub enum CloneSide {
    /// The calling process, with the child's process id and pidfd.
    Parent(u32, OwnedFd),
    /// The new process.
    Child,
}

/// Creates a child process with a copy of this process's memory, in new namespaces and optionally in another cgroup.
///
/// # Safety
/// If the process has other threads, none of them may hold a lock that the child needs, such as malloc's. The child
/// must end with exec or `_exit` and must not return to the caller's loop.
pub unsafe fn clone3(namespaces: libc::c_int, cgroup: Option<BorrowedFd<'_>>) -> Result<CloneSide> {
    let mut pidfd: libc::c_int = -1;
    // SAFETY: clone_args contains only integers, and zero means "not used" for each of them.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    let bits = |flags: libc::c_int| u64::from(flags.cast_unsigned());
    args.flags = bits(namespaces) | bits(libc::CLONE_PIDFD);
    args.pidfd = (&raw mut pidfd).addr() as u64;
    args.exit_signal = bits(libc::SIGCHLD);
    if let Some(cgroup) = cgroup {
        // CLONE_INTO_CGROUP. The value does not fit into c_int, the type of libc's constant.
        args.flags |= 0x2_0000_0000;
        args.cgroup = u64::from(cgroup.as_raw_fd().cast_unsigned());
    }

    // SAFETY: `args` is a valid clone_args of the given size. Without CLONE_VM, the child gets its own copy of the
    // memory and of this stack. The caller guarantees the other conditions.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw mut args, size_of::<libc::clone_args>()) };
    match Errno::result(pid)? {
        0 => Ok(CloneSide::Child),
        pid => {
            let number = u32::try_from(pid).map_err(|_| Errno::ESRCH)?;
            // SAFETY: the kernel has just created this descriptor for this process.
            Ok(CloneSide::Parent(number, unsafe { OwnedFd::from_raw_fd(pidfd) }))
        }
    }
}

/// Wraps a new file descriptor in a `File`, which then owns it.
pub fn file_of(fd: libc::c_int) -> std::fs::File {
    // SAFETY: the callers pass a new descriptor, from F_DUPFD_CLOEXEC or from a message. Nothing else owns it.
    unsafe { std::fs::File::from_raw_fd(fd) }
}

/// Limits malloc to one arena, to save memory in every supervisor. The log thread allocates only at its start and needs
/// no arena of its own.
pub fn use_one_arena() {
    // SAFETY: the arguments are plain integers, and there is no second thread yet.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
}

unsafe extern "C" {
    /// The address of the executable's first byte in memory. The linker defines this symbol.
    static __executable_start: u8;
    /// The end address of the text segment. The linker defines this symbol.
    static etext: u8;
}

/// Releases the whole pages between two addresses. The kernel rounds a length up to whole pages, so a wrong page size
/// would erase memory beyond `to`. ARM machines have pages of 4, 16 or 64 KiB.
fn release_pages(from: usize, to: usize) {
    let Ok(Some(page_bytes)) = sysconf(SysconfVar::PAGE_SIZE) else { return };
    let Ok(page_bytes) = usize::try_from(page_bytes) else { return };
    let from = from.next_multiple_of(page_bytes);
    let to = to / page_bytes * page_bytes;
    if from < to {
        // SAFETY: each caller explains why the content of these pages is not needed.
        unsafe { libc::madvise(std::ptr::with_exposed_provenance_mut(from), to - from, libc::MADV_DONTNEED) };
    }
}

/// Releases memory that an idle supervisor does not need: freed memory, and the mapped pages of its code. The code
/// stays in the page cache, which all supervisors share.
pub fn release_memory() {
    // SAFETY: malloc_trim takes an integer and may be called at any time.
    unsafe { libc::malloc_trim(0) };
    // These are private mappings of constants and code, which are never written. If a page is used again, the kernel
    // reads it from the same file. This also applies to the code that is running here.
    release_pages((&raw const __executable_start).expose_provenance(), (&raw const etext).expose_provenance());
}

/// Releases the memory of a buffer whose content is no longer needed. Afterwards the buffer contains zeros.
pub fn release_content(buffer: &mut [u8]) {
    // The reference is exclusive, and zeros are valid for plain bytes. Only whole pages inside the buffer are released.
    let from = buffer.as_mut_ptr().expose_provenance();
    release_pages(from, from + buffer.len());
}

/// As [`release_content`], for the unused capacity of a vector.
pub fn release_unused_capacity(buffer: &mut Vec<u8>) {
    // Unused capacity must be written before it is read, so its content does not matter.
    let spare = buffer.spare_capacity_mut();
    let from = spare.as_mut_ptr().expose_provenance();
    release_pages(from, from + spare.len());
}

/// Closes a child's copy of a descriptor that only the parent needs. The copy's owner in the child's memory is never
/// dropped, because the child ends with exec or `_exit`.
pub fn close_in_child(fd: &impl AsFd) {
    // SAFETY: the owner neither uses the descriptor again nor closes it, as explained above.
    unsafe { libc::close(fd.as_fd().as_raw_fd()) };
}

/// Exits this process without running any cleanup code of the parent.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: _exit(2) takes an integer and does not return.
    unsafe { libc::_exit(code) }
}

/// A child that has exited and been reaped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExitedChild {
    /// Its process id.
    pub pid: u32,
    /// Its exit code, or 128 + the signal's number if a signal killed it.
    pub code: i32,
    /// The signal that killed it, or 0.
    pub signal: i32,
}

/// Reaps an exited child. With `waits`, waits until a child exits; otherwise returns `None` if none has exited. This
/// does not use nix's `waitpid`, which would lose a child that a real-time signal has killed.
pub fn reap(waits: bool) -> Result<Option<ExitedChild>> {
    let mut status = 0;
    // SAFETY: the kernel writes one int to `status`.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, if waits { 0 } else { libc::WNOHANG }) };
    let (code, signal) = exit_status(status);
    Ok(u32::try_from(Errno::result(pid)?).ok().filter(|pid| *pid > 0).map(|pid| ExitedChild { pid, code, signal }))
}

/// Splits a status of wait(2) into the exit code (128 + the signal's number if a signal killed the process) and the
/// signal (0 if none).
fn exit_status(status: i32) -> (i32, i32) {
    match status & 0x7f {
        0 => (status >> 8 & 0xff, 0),
        signal => (128 + signal, signal),
    }
}

/// Kills a process group in this process's PID namespace.
pub fn kill_group_of(leader: u32) {
    if let Ok(leader) = i32::try_from(leader) {
        // SAFETY: the arguments are plain integers. An error means that the group is empty.
        unsafe { libc::kill(-leader, libc::SIGKILL) };
    }
}

/// Closes all descriptors. The values that own them in this process, such as an `OwnedFd`, must never be dropped
/// afterwards.
pub fn close_all() -> Result<()> {
    // SAFETY: the arguments are plain integers.
    Errno::result(unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0) })?;
    Ok(())
}

/// Executes an open binary. Returns only on an error.
pub fn exec_fd(program: &OwnedFd, argv: &[CString]) -> Errno {
    let argv = pointers(argv);
    let no_env: [*const libc::c_char; 1] = [ptr::null()];

    // SAFETY: both arrays end with a null pointer. Their strings live until the call returns.
    unsafe {
        libc::syscall(
            libc::SYS_execveat,
            program.as_raw_fd(),
            c"".as_ptr(),
            argv.as_ptr(),
            no_env.as_ptr(),
            libc::AT_EMPTY_PATH,
        );
    }
    Errno::last()
}

fn pointers(texts: &[CString]) -> Vec<*const libc::c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect()
}

/// Sets all ignored signals back to their default action, for this process and its children. exec resets signal
/// handlers, but ignored signals stay ignored.
pub fn reset_ignored_signals() {
    for signal in 1..=64 {
        // SAFETY: SIG_DFL runs no handler. The kernel and glibc reject some signals, such as KILL and STOP, which is
        // harmless.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            let result = libc::sigaction(signal, ptr::null(), &raw mut action);
            if result == 0 && action.sa_sigaction == libc::SIG_IGN {
                libc::signal(signal, libc::SIG_DFL);
            }
        }
    }
}

/// Unblocks all signals.
pub fn unblock_signals() {
    // SAFETY: sigemptyset initialises the set before it is read. The null pointer means that the old mask is not
    // returned.
    unsafe {
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, ptr::null_mut());
    }
}

/// Calls prctl with integer arguments.
fn prctl(option: libc::c_int, second: libc::c_ulong, third: libc::c_ulong) -> Result<()> {
    let zero: libc::c_ulong = 0;
    // SAFETY: all options that this module uses take only integers.
    Errno::result(unsafe { libc::prctl(option, second, third, zero, zero) })?;
    Ok(())
}

/// Makes this process the parent of its descendants' orphans.
pub fn become_subreaper() -> Result<()> {
    prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0)
}

/// Makes this process's files in /proc belong to root, and forbids other processes to trace it.
pub fn forbid_tracing() -> Result<()> {
    prctl(libc::PR_SET_DUMPABLE, 0, 0)
}

/// Asks the kernel to kill this process when its parent dies. A change of user ids or capabilities clears this setting.
pub fn die_with_parent() -> Result<()> {
    prctl(libc::PR_SET_PDEATHSIG, 9, 0)
}

/// Sets whether the process keeps its permitted capabilities when its user id changes.
pub fn keep_capabilities(keep: bool) -> Result<()> {
    prctl(libc::PR_SET_KEEPCAPS, keep.into(), 0)
}

/// Ensures that no later exec gives the process more privileges.
pub fn set_no_new_privs() -> Result<()> {
    prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0)
}

/// Removes a capability from the bounding set. Returns false if the kernel does not know the capability.
pub fn drop_bounding(capability: u32) -> Result<bool> {
    match prctl(libc::PR_CAPBSET_DROP, capability.into(), 0) {
        Ok(()) => Ok(true),
        Err(Errno::EINVAL) => Ok(false),
        Err(errno) => Err(errno),
    }
}

/// Clears the ambient set.
pub fn clear_ambient() -> Result<()> {
    prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL as libc::c_ulong, 0)
}

/// Adds a capability to the ambient set.
pub fn raise_ambient(capability: u32) -> Result<()> {
    prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE as libc::c_ulong, capability.into())
}

#[repr(C)]
struct CapHeader {
    version: u32,
    pid: i32,
}

#[repr(C)]
#[derive(Default, Clone, Copy)]
struct CapData {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// `_LINUX_CAPABILITY_VERSION_3` of the kernel.
const CAP_VERSION: u32 = 0x2008_0522;

/// The effective, permitted and inheritable capabilities of this process.
pub fn capabilities() -> Result<(u64, u64, u64)> {
    let mut header = CapHeader { version: CAP_VERSION, pid: 0 };
    let mut data = [CapData::default(); 2];

    // SAFETY: version 3 reads one header and writes two data structures, and these have that size.
    Errno::result(unsafe { libc::syscall(libc::SYS_capget, &raw mut header, data.as_mut_ptr()) })?;
    let join_halves = |low: u32, high: u32| u64::from(low) | u64::from(high) << 32;
    let [a, b] = data;
    Ok((
        join_halves(a.effective, b.effective),
        join_halves(a.permitted, b.permitted),
        join_halves(a.inheritable, b.inheritable),
    ))
}

/// Sets the effective, permitted and inheritable capabilities of this process.
pub fn set_capabilities(effective: u64, permitted: u64, inheritable: u64) -> Result<()> {
    let mut header = CapHeader { version: CAP_VERSION, pid: 0 };
    // The truncation is intended: each structure contains one half of the bits.
    #[allow(clippy::cast_possible_truncation)]
    let half = |shift: u32| CapData {
        effective: (effective >> shift) as u32,
        permitted: (permitted >> shift) as u32,
        inheritable: (inheritable >> shift) as u32,
    };
    let data = [half(0), half(32)];

    // SAFETY: version 3 reads one header and two data structures, and these have that size.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, &raw mut header, data.as_ptr()) })?;
    Ok(())
}

/// Sets the supplementary groups, the group and the user of this process, which must have only one thread.
pub fn set_user(uid: u32, gid: u32, groups: &[u32]) -> Result<()> {
    // SAFETY: the kernel reads `groups.len()` 32-bit numbers from the slice.
    Errno::result(unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) })?;
    // SAFETY: the arguments are plain integers.
    Errno::result(unsafe { libc::syscall(libc::SYS_setresgid, gid, gid, gid) })?;
    // SAFETY: the arguments are plain integers.
    Errno::result(unsafe { libc::syscall(libc::SYS_setresuid, uid, uid, uid) })?;
    Ok(())
}

/// Sets the user and group with which this process accesses files (setfsuid(2)). The kernel drops capabilities such as
/// CAP_DAC_OVERRIDE at this change, so the function restores them.
pub fn set_fs_ids(id: u32) -> Result<()> {
    let (effective, permitted, inheritable) = capabilities()?;
    let user = Uid::from_raw(id);
    let group = Gid::from_raw(id);
    setfsgid(group);
    setfsuid(user);

    // These calls return the previous id and no error. So call them again to check the change.
    if setfsgid(group) != group || setfsuid(user) != user {
        return Err(Errno::EPERM);
    }
    set_capabilities(effective, permitted, inheritable)
}

/// Loads a seccomp filter, given as the bytes of an array of `struct sock_filter`.
pub fn load_seccomp(filter: &[u8]) -> Result<()> {
    let size = size_of::<libc::sock_filter>();
    if filter.is_empty() || !filter.len().is_multiple_of(size) {
        return Err(Errno::EINVAL);
    }

    let instructions: Vec<libc::sock_filter> = filter
        .chunks_exact(size)
        .filter_map(|chunk| {
            let [c0, c1, jt, jf, k0, k1, k2, k3] = *chunk.first_chunk::<8>()?;
            let code = u16::from_ne_bytes([c0, c1]);
            let k = u32::from_ne_bytes([k0, k1, k2, k3]);
            Some(libc::sock_filter { code, jt, jf, k })
        })
        .collect();
    let length = u16::try_from(instructions.len()).map_err(|_| Errno::EINVAL)?;
    let program = libc::sock_fprog { len: length, filter: instructions.as_ptr().cast_mut() };

    // SAFETY: `program` points to `len` instructions that live until the call returns. The kernel copies and checks
    // them.
    Errno::result(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program) })?;
    Ok(())
}

/// Sets close-on-exec for every descriptor from `first` on.
pub fn close_from_on_exec(first: u32) -> Result<()> {
    // SAFETY: the arguments are plain integers.
    Errno::result(unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) })?;
    Ok(())
}

/// Returns the soft and the hard value of a resource limit of this process. If `new` is given, sets these two values
/// and returns the previous ones.
pub fn prlimit(resource: u32, new: Option<(u64, u64)>) -> Result<(u64, u64)> {
    let new = new.map(|(soft, hard)| libc::rlimit64 { rlim_cur: soft, rlim_max: hard });
    let mut old = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
    let pointer = new.as_ref().map_or(ptr::null(), ptr::from_ref);
    // SAFETY: the kernel reads one rlimit64, if there is one, and writes one.
    Errno::result(unsafe { libc::syscall(libc::SYS_prlimit64, 0, resource, pointer, &raw mut old) })?;
    Ok((old.rlim_cur, old.rlim_max))
}

/// Opens the slave side of a terminal, given its master side. This works even if the terminal's file is not visible.
/// The terminal does not become the controlling terminal.
pub fn open_terminal_peer(master: BorrowedFd<'_>) -> Result<OwnedFd> {
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: the argument is a plain integer. The result is a new descriptor or an error.
    let fd = Errno::result(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags) })?;
    // SAFETY: the kernel has just created this descriptor, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Unlocks a new terminal, so that it can be opened.
pub fn unlock_terminal(master: BorrowedFd<'_>) -> Result<()> {
    let locked: libc::c_int = 0;
    // SAFETY: the kernel reads one int.
    Errno::result(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &raw const locked) })?;
    Ok(())
}

/// Sets the size of a terminal. If it changes, the foreground processes get SIGWINCH.
pub fn set_terminal_size(terminal: BorrowedFd<'_>, rows: u16, columns: u16) -> Result<()> {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads one winsize.
    Errno::result(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) })?;
    Ok(())
}

/// Makes the terminal at stdin the controlling terminal of this session.
pub fn set_controlling_terminal() -> Result<()> {
    // SAFETY: the arguments are plain integers.
    Errno::result(unsafe { libc::ioctl(libc::STDIN_FILENO, libc::TIOCSCTTY, 0) })?;
    Ok(())
}

/// The number of unread bytes in a pipe.
pub fn unread_bytes(pipe: BorrowedFd<'_>) -> Result<u32> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the kernel writes one int.
    Errno::result(unsafe { libc::ioctl(pipe.as_raw_fd(), libc::FIONREAD, &raw mut bytes) })?;
    Ok(bytes.unsigned_abs())
}

/// Tries to set the size of a pipe.
pub fn set_pipe_size(pipe: BorrowedFd<'_>, bytes: libc::c_int) {
    // SAFETY: the arguments are plain integers. If the kernel refuses, the size does not change.
    unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, bytes) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_a_code_or_a_signal() {
        for (status, wanted) in [(0, (0, 0)), (7 << 8, (7, 0)), (9, (137, 9)), (0x80 | 11, (139, 11)), (64, (192, 64))]
        {
            assert_eq!(exit_status(status), wanted, "{status:#x}");
        }
    }
}
