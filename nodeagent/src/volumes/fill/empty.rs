//! Atomically populates ("fills") an empty volume with initial content, from an image or a user's upload.
//!
//! ```text
//! VOLUME/.minipod-fill/new     is being written; the next attempt discards it
//! VOLUME/.minipod-fill/whole   is complete and on the disk; its entries move up, and the next attempt continues that
//! ```
//!
//! Other pods may change the volume meanwhile. So all access goes through descriptors and follows no symbolic link.

use std::ffi::OsString;
use std::fs::{File, Permissions, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use rustix::fs::{self, AtFlags, Mode, OFlags, RenameFlags, StatVfsMountFlags, XattrFlags};
use rustix::io::Errno;

use crate::volumes::claims::{Files, change_group_of_tree};

pub(super) const WORK: &str = ".minipod-fill";
pub(super) const NEW: &str = "new";
pub(super) const COMPLETE: &str = "whole";
const DISCARDED: &str = "gone";

/// The extended attribute that marks a volume's root directory. Containers cannot see it, and copies of the volume
/// preserve it.
const MARKER_XATTR: &str = "trusted.minipod.fill";
/// The marker of a volume that has been populated.
const FILLED: &[u8] = b"filled";
/// The marker of a volume that has only received its owner, from an empty directory in an image.
const OWNED: &[u8] = b"owned";
/// Without extended attributes, this timestamp on the root directory marks a completed empty upload.
const FILLED_TIME: Duration = Duration::from_secs(946_684_801);

/// The delay between two attempts to lock a volume.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A volume that has never been populated. Nobody else on this node fills it while this value exists.
#[derive(Debug)]
pub struct EmptyVolume {
    top: File,
    /// The pod's `fsGroup`, as it is stored in this volume.
    group: Option<u32>,
}

/// A path to an open file.
pub(super) fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn open_child(dir: &File, name: &str) -> rustix::io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(dir, name, flags, Mode::empty()).map(File::from)
}

fn make_child(dir: &File, name: &str) -> io::Result<File> {
    fs::mkdirat(dir, name, Mode::RWXU)?;
    Ok(open_child(dir, name)?)
}

fn read_marker(top: &File) -> rustix::io::Result<Vec<u8>> {
    let mut value = [0_u8; 16];
    fs::fgetxattr(top, MARKER_XATTR, &mut value[..]).map(|length| value[..length].to_vec())
}

fn has_data(top: &File) -> io::Result<bool> {
    for entry in std::fs::read_dir(path_of(top))? {
        if !matches!(entry?.file_name().to_str(), Some("lost+found" | WORK)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_filled(top: &File) -> io::Result<bool> {
    Ok(read_marker(top).is_ok_and(|mark| mark == FILLED)
        || top.metadata()?.modified()? == SystemTime::UNIX_EPOCH + FILLED_TIME
        || has_data(top)?)
}

/// Returns `false` if the file system cannot store the marker.
fn set_marker(top: &File, mark: &[u8]) -> io::Result<bool> {
    match fs::fsetxattr(top, MARKER_XATTR, mark, XattrFlags::empty()) {
        Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}

/// Many file servers do not allow clients to change owners. The volume is still usable.
fn set_owner(dir: &File, (uid, gid, mode): (u32, u32, u32)) -> io::Result<()> {
    match fchown(dir, Some(uid), Some(gid)).and_then(|()| dir.set_permissions(Permissions::from_mode(mode & 0o7777))) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

fn copy_owner(from: &File, to: &File) -> io::Result<()> {
    let found = from.metadata()?;
    set_owner(to, (found.uid(), found.gid(), found.mode()))
}

/// Moves an entry, unless its name is taken.
fn move_up(whole: &File, name: &OsString, top: &File) -> io::Result<()> {
    match fs::renameat_with(whole, name, top, name, RenameFlags::NOREPLACE) {
        Err(Errno::EXIST) => Ok(()),
        // NFS does not support `RENAME_NOREPLACE`.
        Err(Errno::INVAL) if fs::statat(top, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() => Ok(()),
        Err(Errno::INVAL) => Ok(fs::renameat(whole, name, top, name)?),
        result => Ok(result?),
    }
}

/// Commits complete staged content, and discards incomplete content. Leaves no staging files in the volume.
fn commit_or_discard(top: &File) -> io::Result<()> {
    let work = match open_child(top, WORK) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        work => work?,
    };

    // Another node may be writing to a shared volume. After this rename, it cannot mark its remaining content as
    // complete.
    let _ = fs::renameat(&work, NEW, &work, DISCARDED);
    let mut lacks_mark = false;
    match open_child(&work, COMPLETE) {
        Ok(whole) => {
            let names = std::fs::read_dir(path_of(&whole))?.map(|entry| Ok(entry?.file_name()));
            for name in names.collect::<io::Result<Vec<_>>>()? {
                move_up(&whole, &name, top)?;
            }
            copy_owner(&whole, top)?;
            lacks_mark = !set_marker(top, FILLED)?;
            fs::syncfs(top)?;
        }
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
        Err(errno) => return Err(errno.into()),
    }

    minipod_fs::remove::content(&work.into())?;
    fs::unlinkat(top, WORK, AtFlags::REMOVEDIR)?;
    if lacks_mark && !has_data(top)? {
        top.set_modified(SystemTime::UNIX_EPOCH + FILLED_TIME)?;
    }
    top.sync_all()
}

/// Whether the volume at `dir` has nothing but unfinished content. Unlike [`EmptyVolume::open`], this leaves that
/// content alone: its writer may be another node, and the lock on a shared volume does not apply across nodes.
#[must_use]
pub fn is_unfinished(dir: &Path) -> bool {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let Ok(top) = fs::open(dir, flags, Mode::empty()).map(File::from) else { return false };
    open_child(&top, WORK).is_ok_and(|work| open_child(&work, NEW).is_ok()) && matches!(is_filled(&top), Ok(false))
}

impl EmptyVolume {
    /// Opens the volume at `dir`, and finishes or discards an interrupted attempt. `None` if the volume has data, has
    /// been filled, or is not a writable directory. Blocks while somebody else fills it, until `stop` is set.
    ///
    /// # Errors
    /// `WouldBlock` if `stop` cancels the wait, or any file I/O error.
    pub fn open(dir: &Path, group: Option<u32>, stop: &AtomicBool) -> io::Result<Option<Self>> {
        let top = match fs::open(dir, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) {
            // The volume is a block device, or it is not mounted because no container uses it.
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
            top => File::from(top?),
        };
        if fs::fstatvfs(&top)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
            return Ok(None);
        }

        loop {
            // An app may lock its own directory, so a volume with data is not locked. The order of the two checks
            // matters: entries that are moving up count as data.
            if is_filled(&top)? && open_child(&top, WORK).is_err() {
                return Ok(None);
            }

            match top.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if !stop.load(Ordering::Relaxed) => {
                    std::thread::sleep(LOCK_RETRY_INTERVAL)
                }
                Err(error) => return Err(error.into()),
            }
        }

        commit_or_discard(&top)?;
        Ok((!is_filled(&top)?).then_some(Self { top, group }))
    }

    /// Whether the volume's file system supports extended attributes.
    pub(super) fn has_attributes(&self) -> bool {
        read_marker(&self.top) != Err(Errno::NOTSUP)
    }

    /// Sets the volume's user, group and mode, unless they were set before. It can still be filled afterwards.
    pub(super) fn own(self, (uid, gid, mode): (u32, u32, u32)) -> io::Result<()> {
        if read_marker(&self.top).is_ok() {
            return Ok(());
        }
        set_owner(&self.top, self.group.map_or((uid, gid, mode), |group| (uid, group, mode | 0o2070)))?;
        set_marker(&self.top, OWNED)?;
        self.top.sync_all()
    }

    /// Lets `write` fill an empty directory, whose content, owner and mode then become those of the volume. Returns
    /// `false` and changes nothing if another pod has written to the volume meanwhile.
    ///
    /// # Errors
    /// When `write` or a file operation fails. The volume then stays empty, or the next [`Self::open`] completes it.
    pub fn fill(self, write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<bool> {
        let staged = self.stage(write);
        let settled = commit_or_discard(&self.top);
        staged.and_then(|is_whole| settled.map(|()| is_whole))
    }

    fn stage(&self, write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<bool> {
        let work = make_child(&self.top, WORK)?;
        let new = make_child(&work, NEW)?;
        copy_owner(&self.top, &new)?;
        write(&new)?;
        if let Some(group) = self.group {
            match change_group_of_tree(&path_of(&new).join("."), group, Files::All, &AtomicBool::new(false)) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                result => result?,
            }
        }

        fs::syncfs(&new)?;
        if has_data(&self.top)? {
            return Ok(false);
        }

        fs::renameat(&work, NEW, &work, COMPLETE)?;
        work.sync_all().map(|()| true)
    }
}
