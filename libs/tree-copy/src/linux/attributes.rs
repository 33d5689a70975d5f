//! Reads and sets a file's owner, mode, timestamps and extended attributes through an `O_PATH` handle.

use super::handle::{file_type, proc_path};
use crate::entry::{Attributes, Timestamp};
use crate::error::invalid;
use rustix::fs::{self, AtFlags, FileType, Gid, Mode, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::AsFd;

/// The SELinux label is part of the host's policy, not of the data.
const SELINUX: &[u8] = b"security.selinux";
/// The kernel's limit for one value, and for the list of names.
const XATTR_BYTES: usize = 64 << 10;
/// All extended attributes of a file are sent in one message. ext4 stores 4 KiB.
const ALL_XATTRS_BYTES: usize = 1 << 20;

pub(crate) fn read(handle: impl AsFd, stat: &Stat) -> io::Result<Attributes> {
    Ok(Attributes {
        mode: stat.st_mode & 0o7777,
        uid: stat.st_uid,
        gid: stat.st_gid,
        mtime: Timestamp { seconds: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 },
        atime: Timestamp { seconds: stat.st_atime, nanos: stat.st_atime_nsec as u32 },
        xattrs: read_xattrs(&proc_path(&handle))?,
    })
}

fn read_xattrs(path: &str) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    // Most files have none, and need no large buffer.
    match fs::listxattr(path, &mut [0u8; 1][..]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Ok(_) | Err(Errno::RANGE) => {}
        Err(errno) => return Err(errno.into()),
    }

    let mut list = vec![0u8; XATTR_BYTES];
    let mut value = vec![0u8; XATTR_BYTES];
    let list_bytes = fs::listxattr(path, &mut list[..])?;
    let mut total_bytes = list_bytes;
    let mut xattrs = Vec::new();

    for name in list[..list_bytes].split(|byte| *byte == 0).filter(|name| !name.is_empty() && *name != SELINUX) {
        let length = match fs::getxattr(path, name, &mut value[..]) {
            Err(Errno::NODATA) => continue,
            other => other?,
        };
        total_bytes += length;
        if total_bytes > ALL_XATTRS_BYTES {
            return Err(invalid("its extended attributes are too large; the limit is 1 MiB"));
        }
        xattrs.push((name.to_vec(), value[..length].to_vec()));
    }

    xattrs.sort_unstable();
    Ok(xattrs)
}

/// Sets the attributes that differ, so that an unchanged file keeps its ctime. Call it after the last write to the
/// file, because a write removes `security.capability`.
pub(crate) fn set(handle: impl AsFd, wanted: &Attributes) -> io::Result<()> {
    // The kernel reads these values as "unchanged" or "now".
    if wanted.uid == u32::MAX || wanted.gid == u32::MAX || wanted.mtime.nanos.max(wanted.atime.nanos) > 999_999_999 {
        return Err(invalid("an owner or a time is out of range"));
    }

    let path = proc_path(&handle);
    let stat = fs::fstat(&handle)?;
    let mut present = read(&handle, &stat)?;

    // Set the owner first, because changing it clears the setuid bit and the file capabilities.
    let is_new_owner = present.uid != wanted.uid || present.gid != wanted.gid;
    if is_new_owner {
        let owner = Some(Uid::from_raw(wanted.uid));
        fs::chownat(&handle, "", owner, Some(Gid::from_raw(wanted.gid)), AtFlags::EMPTY_PATH)?;
        present.xattrs = read_xattrs(&path)?;
    }

    let has_new_xattrs = present.xattrs != wanted.xattrs;
    if has_new_xattrs {
        // A new file inherits the default ACL of its directory.
        for (name, _) in present.xattrs.iter().filter(|xattr| !wanted.xattrs.contains(xattr)) {
            fs::removexattr(&path, &name[..])?;
        }
        for (name, value) in wanted.xattrs.iter().filter(|xattr| xattr.0 != SELINUX && !present.xattrs.contains(xattr))
        {
            fs::setxattr(&path, &name[..], value, XattrFlags::empty())?;
        }
    }

    if (is_new_owner || has_new_xattrs || present.mode != wanted.mode) && file_type(&stat) != FileType::Symlink {
        fs::chmod(&path, Mode::from_raw_mode(wanted.mode & 0o7777))?;
    }

    if present.mtime != wanted.mtime || present.atime != wanted.atime {
        let timespec = |time: Timestamp| Timespec { tv_sec: time.seconds, tv_nsec: time.nanos.into() };
        let times = Timestamps { last_access: timespec(wanted.atime), last_modification: timespec(wanted.mtime) };
        fs::utimensat(fs::CWD, &path, &times, AtFlags::empty())?;
    }
    Ok(())
}
