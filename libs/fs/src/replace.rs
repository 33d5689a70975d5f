//! Replaces files atomically, so that readers never see partial content.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

/// The users who may read a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadableBy {
    /// The umask of the process decides.
    Umask,
    /// Only the owner (mode 0600). For keys, credentials and Secrets.
    Owner,
    /// The owner and the group with this id (mode 0640), whatever the umask is.
    Group(u32),
}

/// What is durable when the call returns. Each level costs one more fsync(2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// After a power loss the file may be old, new or empty.
    Nothing,
    /// After a power loss the file is old or new, and complete.
    Content,
    /// After a power loss the file is new.
    ContentAndName,
}

/// Creates or replaces the file `path`: writes the file `temp_path`, and renames it. Both must be on one file system,
/// and no other writer may use `temp_path` meanwhile.
///
/// # Errors
/// When a step fails. `path` then keeps its content, unless only the flush of the directory has failed.
pub fn replace(path: &Path, temp_path: &Path, bytes: &[u8], readers: ReadableBy, fsync: Fsync) -> io::Result<()> {
    replace_and_keep_open(path, temp_path, bytes, readers, fsync).map(drop)
}

/// Like [`replace`], and returns the new file. Subsequent writes append to it.
///
/// # Errors
/// As [`replace`].
pub fn replace_and_keep_open(
    path: &Path,
    temp_path: &Path,
    bytes: &[u8],
    readers: ReadableBy,
    fsync: Fsync,
) -> io::Result<File> {
    let mut file = if readers == ReadableBy::Umask {
        File::create(temp_path)?
    } else {
        // An interrupted run may have left a temporary file, and the mode applies only to a new file.
        let _ = fs::remove_file(temp_path);
        File::options().write(true).create_new(true).mode(0o600).open(temp_path)?
    };
    file.write_all(bytes)?;
    if let ReadableBy::Group(group) = readers {
        fchown(&file, None, Some(group))?;
        file.set_permissions(Permissions::from_mode(0o640))?;
    }
    if fsync != Fsync::Nothing {
        file.sync_all()?;
    }

    fs::rename(temp_path, path)?;
    if fsync == Fsync::ContentAndName {
        sync_parent(path)?;
    }
    Ok(file)
}

/// Flushes the directory that contains `path`. Then a new, renamed or removed name survives a power loss.
///
/// # Errors
/// When the directory cannot be opened or flushed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Replaces a small file that changes often. At every moment the file has either the complete old content or the
/// complete new one. `spare` is a second file in the same directory, which only this function may use. Nothing is
/// flushed to disk: the content survives a crash of the process, but may be lost in a crash of the machine.
///
/// The two files exchange their names. This is faster than creating and removing a file each time: the file system need
/// not search for a free inode. Also, ext4 and similar file systems write a file to disk immediately when it is
/// truncated or renamed over another one, which takes tens of milliseconds on a busy disk.
///
/// # Errors
/// If the directory does not exist or the disk is full. `path` then keeps its content.
pub fn replace_by_exchange(path: &Path, spare: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(spare)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    match renameat_with(CWD, spare, CWD, path, RenameFlags::EXCHANGE) {
        // `path` does not exist yet, or the file system cannot exchange names.
        Err(Errno::NOENT | Errno::INVAL) => fs::rename(spare, path),
        result => Ok(result?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_leftover_temp_file_affects_neither_content_nor_mode() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("key");
        let temp_path = dir.path().join("key.new");
        for (readers, mode, group) in [(ReadableBy::Owner, 0o600, 0), (ReadableBy::Group(7), 0o640, 7)] {
            fs::write(&temp_path, "half of a longer text").expect("write");
            fs::set_permissions(&temp_path, Permissions::from_mode(0o666)).expect("chmod");
            replace(&path, &temp_path, b"new", readers, Fsync::ContentAndName).expect("replace (needs root)");
            let file = fs::metadata(&path).expect("the file");
            assert_eq!((file.mode() & 0o777, file.gid()), (mode, group), "{readers:?}");
            assert_eq!(fs::read(&path).expect("read"), b"new");
            assert!(!temp_path.exists());
        }
    }

    #[test]
    fn the_open_file_accepts_appends_and_survives_a_failed_replacement() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("log");
        let temp_path = dir.path().join("log.new");
        let mut file =
            replace_and_keep_open(&path, &temp_path, b"a", ReadableBy::Umask, Fsync::Nothing).expect("replace");
        file.write_all(b"b").expect("append");
        fs::create_dir(&temp_path).expect("mkdir");
        for readers in [ReadableBy::Umask, ReadableBy::Owner] {
            assert!(replace(&path, &temp_path, b"c", readers, Fsync::Content).is_err());
            assert_eq!(fs::read(&path).expect("read"), b"ab");
        }
    }

    #[test]
    fn a_replacement_leaves_only_the_newest_content() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("state");
        let spare = dir.path().join("state.spare");
        for content in ["first", "a longer second", "3", ""] {
            replace_by_exchange(&path, &spare, content.as_bytes()).expect("replace");
            assert_eq!(std::fs::read_to_string(&path).expect("read"), content);
        }

        // Simulate a process that was killed while writing.
        std::fs::write(&spare, b"half of").expect("write");
        assert_eq!(std::fs::read(&path).expect("read"), b"");

        replace_by_exchange(&path, &spare, b"x").expect("replace");
        assert_eq!(std::fs::read(&path).expect("read"), b"x");
        std::fs::remove_dir_all(dir.path()).expect("remove");
        assert!(replace_by_exchange(&path, &spare, b"x").is_err());
    }
}
