//! Changes the user, groups and capabilities of a single thread, with raw system calls. nix cannot do this: it uses
//! glibc, which changes the identity of all threads. This is the only module of the agent that may contain `unsafe`.

use std::io;

use nix::errno::Errno;
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

/// The user, groups and capabilities with which a thread accesses files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// User id.
    pub uid: u32,
    /// Primary group id.
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// Whether the user is root in its user namespace. This can be the user namespace of a pod.
    pub root: bool,
    /// Effective capabilities of a root user, bit n for capability n. Other users have none.
    pub capabilities: u64,
}

impl Identity {
    /// Gives the calling thread this identity for its access to files. Other threads keep their identity. The thread
    /// cannot change back, so it must exit after its work.
    ///
    /// # Errors
    /// When the agent lacks the privilege to do this. The thread must then stop.
    pub fn assume(&self) -> io::Result<()> {
        // SAFETY: the kernel reads `groups.len()` 32-bit numbers from the slice. The raw call changes only the
        // calling thread.
        Errno::result(unsafe { libc::syscall(libc::SYS_setgroups, self.groups.len(), self.groups.as_ptr()) })?;
        setfsgid(Gid::from_raw(self.gid));
        setfsuid(Uid::from_raw(self.uid));

        // These calls do not report errors. They return the previous id, so a second call shows whether the first one
        // worked.
        if setfsuid(Uid::from_raw(self.uid)).as_raw() != self.uid
            || setfsgid(Gid::from_raw(self.gid)).as_raw() != self.gid
        {
            return Err(Errno::EPERM.into());
        }

        let effective = if self.root { self.capabilities } else { 0 };
        set_effective(effective)
    }
}

/// The kernel's `_LINUX_CAPABILITY_VERSION_3`: the format of `capget` and `capset` with 64 capability bits.
const CAP_VERSION: u32 = 0x2008_0522;

/// Limits the capabilities of the calling thread to `wanted`. This never adds a capability.
fn set_effective(wanted: u64) -> io::Result<()> {
    let mut header = [CAP_VERSION, 0];
    // The effective, permitted and inheritable capabilities: first the lower 32 bits of each, then the upper ones.
    let mut sets = [[0_u32; 3]; 2];

    // SAFETY: version 3 reads a header of two numbers, and writes two arrays of three numbers. The buffers have these
    // sizes. Process 0 is the calling thread.
    Errno::result(unsafe { libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()) })?;
    for (set, shift) in sets.iter_mut().zip([0, 32]) {
        // The truncation is intended: it takes one half of the bits.
        let half = (wanted >> shift) as u32 & set[1];
        *set = [half, half, 0];
    }

    // SAFETY: as above, and the kernel only reads the buffers. The raw call changes only the calling thread.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn an_identity_switch_affects_only_one_thread() {
        let dir = tempfile::tempdir().expect("tempdir");
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "x").expect("write");
        std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("mode");
        std::fs::set_permissions(dir.path(), std::os::unix::fs::PermissionsExt::from_mode(0o777)).expect("mode");

        let file = secret.clone();
        let new_file = dir.path().join("made");
        let other = thread::spawn(move || {
            let identity = Identity { uid: 1234, gid: 2345, groups: vec![7], root: false, capabilities: u64::MAX };
            identity.assume().expect("needs root");
            let read = std::fs::read(file).map_err(|error| error.kind());
            std::fs::write(&new_file, "y").expect("write");
            let meta = std::fs::metadata(new_file).expect("made");
            (read, std::os::unix::fs::MetadataExt::uid(&meta), std::os::unix::fs::MetadataExt::gid(&meta))
        });
        let (read, uid, gid) = other.join().expect("thread");
        assert_eq!((read, uid, gid), (Err(io::ErrorKind::PermissionDenied), 1234, 2345));
        assert_eq!(std::fs::read(&secret).expect("this thread is still root"), b"x");

        // A root user without the capability to read all files.
        std::os::unix::fs::chown(&secret, Some(99), Some(99)).expect("chown");
        let file = secret.clone();
        let weak = thread::spawn(move || {
            Identity { uid: 0, gid: 0, groups: vec![], root: true, capabilities: 0 }.assume().expect("needs root");
            std::fs::read(file).map_err(|error| error.kind())
        });
        assert_eq!(weak.join().expect("thread"), Err(io::ErrorKind::PermissionDenied));
        assert!(std::fs::read(&secret).is_ok());
    }
}
