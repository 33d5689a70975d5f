//! Removes directory trees that containers and images have created. A tree can have any depth and any number of files.
//!
//! `remove_dir_all` of the standard library is recursive and keeps a descriptor open for each level. A container can
//! easily create a tree thousands of levels deep. Removing it in that way would use up the node agent's stack or its
//! descriptors, and the agent would die. So would every restarted agent that tries again.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, RenameFlags, ResolveFlag, open, renameat2};
use nix::mount::{MntFlags, umount2};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

use crate::{FileError, file_error, ignore_absence, lookup::open_within};

/// Maximum depth of the recursion, because each level takes a descriptor and a stack frame. A deeper directory is
/// renamed into the top directory, and removed from there.
const MAX_DEPTH: usize = 32;

/// Removes a file, if it exists.
///
/// # Errors
/// When the file cannot be removed.
pub fn file(path: &Path) -> Result<(), FileError> {
    ignore_absence(std::fs::remove_file(path)).map_err(file_error("remove", path))
}

/// Removes a directory with everything in it. Does not follow symbolic links, and does not enter mounted file systems.
///
/// # Errors
/// When the directory does not exist, something is mounted in it, or the file system refuses. A part of the tree may
/// already be removed then.
pub fn tree(path: &Path) -> io::Result<()> {
    let top = open(path, dir_flags() | OFlag::O_NOFOLLOW, Mode::empty())?;
    content(&top)?;
    std::fs::remove_dir(path)
}

/// Like [`tree`], but unmounts everything that is mounted on the directory or in it. The mounted files stay.
///
/// # Errors
/// As [`tree`]. The error has the kind `ResourceBusy` if a mount point cannot be unmounted.
pub fn tree_with_mount_points(path: &Path) -> io::Result<()> {
    let name = CString::new(path.file_name().ok_or(io::ErrorKind::InvalidInput)?.as_bytes())?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let parent = open(parent, dir_flags(), Mode::empty())?;
    let top = loop {
        match open_child(parent.as_fd(), &name) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => unmount(&parent, &name)?,
            top => break top?,
        }
    };
    Remover { top: top.as_fd(), moved: 0, unmounts: true }.empty_top(&top)?;
    Ok(unlinkat(&parent, name.as_c_str(), UnlinkatFlags::RemoveDir)?)
}

/// Removes everything in a directory, as [`tree`] does.
///
/// # Errors
/// As [`tree`].
pub fn content(top: &OwnedFd) -> io::Result<()> {
    Remover { top: top.as_fd(), moved: 0, unmounts: false }.empty_top(top)
}

/// Unmounts the topmost mount on an entry of `dir`, with the mounts below it.
fn unmount(dir: &OwnedFd, name: &CStr) -> nix::Result<()> {
    // The path begins at the descriptor, so replacing a parent directory with a symlink cannot redirect it.
    let path =
        Path::new("/proc/thread-self/fd").join(dir.as_raw_fd().to_string()).join(OsStr::from_bytes(name.to_bytes()));
    match umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        // The mount is locked, or it was made through another path to this directory.
        Err(Errno::EINVAL) => Err(Errno::EBUSY),
        result => result,
    }
}

fn dir_flags() -> OFlag {
    OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC
}

/// Opens the directory again, so that it is read from the beginning.
fn reopen(dir: impl AsFd) -> io::Result<OwnedFd> {
    open_child(dir.as_fd(), c".")
}

fn open_child(dir: BorrowedFd<'_>, name: &CStr) -> io::Result<OwnedFd> {
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    Ok(open_within(dir, name, OpenHow::new().flags(dir_flags() | OFlag::O_NOFOLLOW).resolve(resolve))?)
}

struct Remover<'a> {
    top: BorrowedFd<'a>,
    /// Counts the directories that were moved into `top`, to give each a unique name.
    moved: u64,
    /// Whether a mount point is unmounted and removed. Otherwise it is an error.
    unmounts: bool,
}

impl Remover<'_> {
    fn empty_top(&mut self, top: &OwnedFd) -> io::Result<()> {
        // One pass over the directory may miss entries that were moved to the top directory during the pass. The next
        // pass finds them.
        while self.empty(top, 0)? {}
        Ok(())
    }

    /// Calls unlinkat(2), which returns `EBUSY` for a mount point.
    fn unlink(&self, dir: &OwnedFd, name: &CStr, flags: UnlinkatFlags) -> nix::Result<()> {
        loop {
            match unlinkat(dir, name, flags) {
                Err(Errno::EBUSY) if self.unmounts => unmount(dir, name)?,
                result => return result,
            }
        }
    }

    /// Removes all entries that one pass over the directory finds. Returns whether there were any.
    fn empty(&mut self, dir: &OwnedFd, depth: usize) -> io::Result<bool> {
        let mut found = false;
        for entry in Dir::from_fd(reopen(dir)?)?.iter() {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }

            found = true;
            match self.unlink(dir, name, UnlinkatFlags::NoRemoveDir) {
                Ok(()) | Err(Errno::ENOENT) => {}
                Err(Errno::EISDIR) => self.remove_dir(dir, name, depth)?,
                Err(errno) => return Err(errno.into()),
            }
        }

        Ok(found)
    }

    fn remove_dir(&mut self, parent: &OwnedFd, name: &CStr, depth: usize) -> io::Result<()> {
        loop {
            match self.unlink(parent, name, UnlinkatFlags::RemoveDir) {
                Err(Errno::ENOTEMPTY | Errno::EEXIST) if depth < MAX_DEPTH => match open_child(parent.as_fd(), name) {
                    // Another thread removed the directory first.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                    dir => {
                        self.empty(&dir?, depth + 1)?;
                    }
                },
                Err(Errno::ENOTEMPTY | Errno::EEXIST) => return self.move_up(parent, name),
                Ok(()) | Err(Errno::ENOENT) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    fn move_up(&mut self, parent: &OwnedFd, name: &CStr) -> io::Result<()> {
        loop {
            self.moved += 1;
            let new = format!(".moved-up-{}", self.moved);
            match renameat2(parent, name, self.top, new.as_str(), RenameFlags::RENAME_NOREPLACE) {
                Err(Errno::EEXIST) => {}
                Err(Errno::ENOENT) => return Ok(()),
                result => return Ok(result?),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::fcntl::openat;
    use nix::mount::{MsFlags, mount};
    use nix::sys::stat::mkdirat;

    use super::*;

    /// Creates nested directories, each one through the descriptor of its parent. The deepest ones have no usable path,
    /// because it would be too long.
    fn deep(at: &Path, levels: usize) {
        let mut dir = open(at, dir_flags(), Mode::empty()).expect("open");
        for _ in 0..levels {
            mkdirat(&dir, "d", Mode::S_IRWXU).expect("make");
            dir = openat(&dir, "d", dir_flags(), Mode::empty()).expect("open");
            drop(openat(&dir, "f", OFlag::O_CREAT | OFlag::O_WRONLY, Mode::S_IRUSR).expect("make"));
        }
    }

    #[test]
    fn a_very_deep_tree_is_removed_with_a_small_stack_and_few_descriptors() {
        let dir = tempfile::tempdir().expect("tempdir");
        let top = dir.path().join("top");
        std::fs::create_dir(&top).expect("make");
        for at in ["a", ".moved-up-1", "b"] {
            std::fs::create_dir(top.join(at)).expect("make");
            deep(&top.join(at), 3000);
        }

        let small = std::thread::Builder::new().stack_size(256 << 10);
        let removed = small.spawn(move || (tree(&top), top)).expect("a thread");
        let (removed, top) = removed.join().expect("it does not die of it");
        removed.expect("removed");
        assert!(!top.exists());
    }

    #[test]
    fn concurrent_removals_of_one_tree_leave_nothing() {
        let dir = tempfile::tempdir().expect("tempdir");
        let top = dir.path().join("top");
        for number in 0..2_000 {
            let small = top.join("part").join(number.to_string());
            std::fs::create_dir_all(&small).expect("make");
            std::fs::write(small.join("file"), "x").expect("write");
        }

        let part = top.join("part");
        // The other thread may already have removed the directory, so any result is acceptable.
        let other = std::thread::spawn(move || drop(tree(&part)));
        tree(&top).expect("removed");
        other.join().expect("it does not die of it");
        assert!(!top.exists());
    }

    #[test]
    fn links_are_removed_and_not_followed() {
        let dir = tempfile::tempdir().expect("tempdir");
        let top = dir.path().join("top");
        let outside = dir.path().join("outside");
        std::fs::create_dir_all(top.join("a/b")).expect("make");
        std::fs::create_dir(&outside).expect("make");
        std::fs::write(outside.join("kept"), "x").expect("write");
        std::fs::write(top.join("a/file"), "x").expect("write");
        symlink(&outside, top.join("a/dir-link")).expect("link");
        symlink(outside.join("kept"), top.join("a/b/file-link")).expect("link");
        symlink(&top, top.join("loop")).expect("link");

        let link = dir.path().join("link");
        symlink(&outside, &link).expect("link");
        assert!(tree(&link).is_err(), "a link is no tree");

        tree(&top).expect("removed");
        assert!(!top.exists() && outside.join("kept").exists());
        assert_eq!(tree(&top).expect_err("gone").kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn mount_points_are_removed_and_mounted_files_are_kept() {
        let dir = tempfile::tempdir().expect("tempdir");
        let top = dir.path().join("top");
        let outside = dir.path().join("outside");
        let deepest = top.join("d/".repeat(2 * MAX_DEPTH));
        for made in [&deepest, &top.join("twice"), &outside.join("inner")] {
            std::fs::create_dir_all(made).expect("make");
        }

        let kept = outside.join("kept");
        for file in [&kept, &top.join("file"), &top.join("twice/hidden")] {
            std::fs::write(file, "x").expect("write");
        }

        let bind = |source: &Path, target: &Path| {
            mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("mount (needs root)");
        };
        bind(&kept, &top.join("file"));
        for target in [deepest, top.join("twice"), top.join("twice"), top.join("twice/inner"), top.clone()] {
            bind(&outside, &target);
        }

        tree_with_mount_points(&top).expect("removed");
        assert!(!top.exists() && kept.exists() && outside.join("inner").exists());
    }

    #[test]
    fn what_is_mounted_is_not_entered() {
        let dir = tempfile::tempdir().expect("tempdir");
        let inside = dir.path().join("top/mounted");
        std::fs::create_dir_all(&inside).expect("make");
        mount(Some("tmpfs"), &inside, Some("tmpfs"), MsFlags::empty(), None::<&str>).expect("mount (needs root)");
        std::fs::write(inside.join("kept"), "x").expect("write");

        let refused = tree(&dir.path().join("top"));
        let kept = inside.join("kept").exists();
        umount2(&inside, MntFlags::MNT_DETACH).expect("unmount");
        assert!(refused.is_err() && kept, "{refused:?}");
        tree(&dir.path().join("top")).expect("removed");
    }
}
