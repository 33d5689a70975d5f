//! Makes reads of a file bypass the page cache, by the means of each operating system.

pub(crate) use system::{avoid_without_direct_io, enable_direct_io};

#[cfg(target_os = "linux")]
mod system {
    use std::fs::File;

    use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};

    /// Returns whether the file system accepts direct I/O.
    pub(crate) fn enable_direct_io(file: &File) -> bool {
        set_flags(file, OFlags::DIRECT)
    }

    /// Evicts the file's pages, except for those that are mapped or dirty.
    pub(crate) fn avoid_without_direct_io(file: &File) {
        set_flags(file, OFlags::empty());
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }

    /// Sets a file's status flags, and reports success. Only its owner or root may add `NOATIME`.
    fn set_flags(file: &File, flags: OFlags) -> bool {
        fcntl_setfl(file, flags | OFlags::NOATIME).or_else(|_| fcntl_setfl(file, flags)).is_ok()
    }
}

#[cfg(target_os = "macos")]
mod system {
    use std::fs::File;

    /// macOS has no `O_DIRECT`.
    pub(crate) fn enable_direct_io(_: &File) -> bool {
        false
    }

    /// Keeps new pages out of the cache. Those that it already has are still used.
    pub(crate) fn avoid_without_direct_io(file: &File) {
        let _ = rustix::fs::fcntl_nocache(file, true);
    }
}
