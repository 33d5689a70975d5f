//! The receiver of `minictl cp`: turns a stream of *frames* into files. Each file, directory or link is one `Entry`
//! frame, and `Data` frames with a file's content follow its entry. The first entry has an empty path. It is the root
//! of the sent tree, and can be a directory or a single file.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use minipod_proto::v1::copy_entry::Kind;
use minipod_proto::v1::copy_frame::Frame;
use minipod_proto::v1::{CopyEntry, CopyLeft};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat};
use nix::libc::mode_t;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, fchmod, fstatat, futimens, mkdirat, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};

use crate::lookup::{Found, Lookup, PathRoot, is_pseudo, kind};
use crate::path::{join, names, split, symlink_escapes};
use crate::{MAX_DIRECTORIES, TransferError};

/// The attributes that the receiver accepts from the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnpackPolicy {
    /// Whether files keep their owners. Has no effect if this thread may not change owners.
    pub owners: bool,
    /// The permission bits that files keep, out of 0o7777.
    pub bits: u32,
    /// Whether to create symbolic links that point outside the tree.
    pub outside_links: bool,
}

impl UnpackPolicy {
    /// The policy for files that are copied out of a container. They lose bits such as set-uid, which could give
    /// somebody privileges on this machine. Symbolic links that point outside the tree are skipped, because a later
    /// command could follow them. Files keep their owners if the user is root.
    #[must_use]
    pub fn out_of_container() -> Self {
        Self { owners: nix::unistd::geteuid().is_root(), bits: 0o777, outside_links: false }
    }

    /// The policy for files that are copied into a container. They keep their owners, permissions and symbolic links,
    /// as if a `tar` in the container had unpacked them.
    #[must_use]
    pub fn into_container() -> Self {
        Self { owners: true, bits: 0o7777, outside_links: true }
    }

    /// The policy that makes the files look as if the user had just created them: they belong to the user, and nobody
    /// else may write to them.
    #[must_use]
    pub fn new_files() -> Self {
        Self { owners: false, bits: 0o755, outside_links: true }
    }
}

/// Receives a file tree. Creates files below one directory and nowhere else.
#[derive(Debug)]
pub struct Unpacker {
    lookup: Box<dyn Lookup>,
    dir: OwnedFd,
    /// The user-visible path of the tree's root, for error messages.
    root_path: Vec<u8>,
    /// Name of the tree's root in `dir`; empty if `dir` itself is the root.
    name: Vec<u8>,
    policy: UnpackPolicy,
    /// The file that receives the next `Data` frames.
    file: Option<(File, CopyEntry)>,
    /// Path and descriptor of the last entry's directory, which the next entry often needs too.
    parent: Option<(Vec<u8>, OwnedFd)>,
    /// The created directories. Their permissions and timestamps are set last.
    directories: Vec<CopyEntry>,
    has_root: bool,
    complete: bool,
}

impl Unpacker {
    /// Prepares the copy of a tree to `path`, by the rules of `cp`. If `path` is an existing directory, the tree
    /// becomes `path/name`; an empty `name` puts the tree's content directly into `path`. Otherwise the tree becomes
    /// `path`.
    ///
    /// # Errors
    /// When the directory that should contain the tree is missing, is not a directory, or is on a pseudo file system.
    /// Also when `name` is not a single file name.
    pub fn begin(base: &PathRoot, path: &[u8], name: &[u8], policy: UnpackPolicy) -> Result<Self, TransferError> {
        let failed = |path: &[u8], error: io::Error| TransferError::io("open", path, error);
        if !name.is_empty() && names(name).is_none_or(|names| names.len() != 1) {
            return Err(refused(name, "it is no name of a file"));
        }

        let lookup = base.lookup().map_err(|error| failed(path, error))?;
        let mut root_path = path.to_vec();
        let (dir, name) = match lookup.find(path).map(Found::into_directory) {
            Ok(Some(dir)) => {
                root_path = if path.ends_with(b"/") { [path, name].concat() } else { join(path, name) };
                (dir, name.to_vec())
            }
            Ok(_) if name.is_empty() || path.ends_with(b"/") => {
                return Err(TransferError::Blocked { path: lossy(path), why: "it is no directory" });
            }
            Err(error) if error.raw_os_error() == Some(Errno::ENOTDIR as i32) => {
                return Err(TransferError::Blocked { path: lossy(path), why: "it is no directory" });
            }
            Err(error) if error.raw_os_error() != Some(Errno::ENOENT as i32) => return Err(failed(path, error)),
            // `path` is a file to replace, or a new name in an existing directory.
            _ => {
                let (dir, name) = split(path);
                if name.is_empty() {
                    return Err(failed(path, Errno::ENOENT.into()));
                }
                let parent = lookup.find(dir).map_err(|error| failed(dir, error))?;
                (parent.into_directory().ok_or_else(|| failed(dir, Errno::ENOTDIR.into()))?, name.to_vec())
            }
        };

        if is_pseudo(&dir).map_err(|error| failed(path, error))? {
            return Err(TransferError::PseudoFileSystem { path: lossy(path) });
        }

        let file = None;
        let parent = None;
        let directories = Vec::new();
        Ok(Self { lookup, dir, root_path, name, policy, file, parent, directories, has_root: false, complete: false })
    }

    /// Processes the next frame. If the sender or the receiver has skipped a file, returns its path and the reason.
    ///
    /// # Errors
    /// When the frame is invalid, or its file cannot be created. Then the transfer has failed.
    pub fn process(&mut self, frame: Frame) -> Result<Option<CopyLeft>, TransferError> {
        self.process_frame(frame).map_err(|error| with_root_path(&self.root_path, error))
    }

    fn process_frame(&mut self, frame: Frame) -> Result<Option<CopyLeft>, TransferError> {
        if self.complete {
            return Err(refused(b"", "it comes after the end"));
        }

        match frame {
            Frame::Data(data) => {
                let (file, entry) = self.file.as_mut().ok_or_else(|| refused(b"", "content without a file"))?;
                file.write_all(&data).map_err(|error| TransferError::io("write", entry_name(&entry.path), error))?;
            }
            Frame::Entry(entry) => {
                self.finish_file()?;
                return self.create_entry(entry);
            }
            Frame::Complete(_) => {
                self.finish_file()?;
                self.complete = true;
            }
            // The sender skipped this file. The caller reports that to the user.
            Frame::Left(left) => return Ok(Some(left)),
            Frame::Start(_) | Frame::Done(_) => return Err(refused(b"", "it is no part of a tree")),
        }

        Ok(None)
    }

    /// Whether the sender has sent the whole tree.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Finishes the transfer: sets the permissions and times of the created directories.
    ///
    /// # Errors
    /// When the stream ended before the tree was complete, or a directory cannot be changed.
    pub fn finish(mut self) -> Result<(), TransferError> {
        if !self.complete || !self.has_root {
            return Err(refused(b"", "the stream was broken off"));
        }

        self.parent = None;
        // Subdirectories come first, because the final permissions of their parent may not allow this process to enter
        // it.
        for entry in std::mem::take(&mut self.directories).into_iter().rev() {
            let failed = |error: io::Error| TransferError::io("set permissions of", entry_name(&entry.path), error);
            let full_path = join(&self.name, &entry.path);
            // If something else has replaced the directory in the meantime, the replacement is left alone.
            let Ok(dir) = self.lookup.open_below(self.dir.as_fd(), &full_path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)
            else {
                continue;
            };
            self.set_attributes(&File::from(dir), &entry)
                .map_err(|error| with_root_path(&self.root_path, failed(error)))?;
        }

        Ok(())
    }

    fn create_entry(&mut self, entry: CopyEntry) -> Result<Option<CopyLeft>, TransferError> {
        let kind = Kind::try_from(entry.kind).map_err(|_| refused(&entry.path, "its kind is not known here"))?;
        if entry.path.is_empty() {
            if self.has_root || !matches!(kind, Kind::File | Kind::Directory) {
                return Err(refused(&entry.path, "it has no path"));
            }
            self.has_root = true;
            if self.name.is_empty() {
                // The root is the existing directory, which stays as it is.
                let why = "a file cannot become a directory's content";
                return if kind == Kind::Directory { Ok(None) } else { Err(refused(&entry.path, why)) };
            }
        } else if !self.has_root {
            return Err(refused(&entry.path, "it comes before the tree that it is in"));
        }

        let full_path = join(&self.name, &entry.path);
        let mut parts = names(&full_path).ok_or_else(|| refused(&entry.path, "the path leads out of the tree"))?;
        let name = parts.pop().unwrap_or_default().to_vec();
        let dir = self.open_parent(&parts.join(&b'/'), &entry.path)?;
        match kind {
            Kind::Directory => self.make_dir(dir, &name, entry).map(|()| None),
            Kind::File => self.make_file(dir, &name, entry).map(|()| None),
            Kind::Symlink => self.make_symlink(dir, &name, &entry),
            Kind::HardLink => self.make_hard_link(dir, &name, &entry).map(|()| None),
        }
    }

    fn open_parent(&mut self, path: &[u8], entry: &[u8]) -> Result<OwnedFd, TransferError> {
        let duplicate =
            |dir: &OwnedFd| dir.try_clone().map_err(|error| TransferError::io("open", entry_name(entry), error));
        if let Some((cached_path, dir)) = &self.parent
            && cached_path == path
        {
            return duplicate(dir);
        }

        let dir = self.open_dir(path, entry)?;
        let copy = duplicate(&dir)?;
        self.parent = Some((path.to_vec(), dir));
        Ok(copy)
    }

    fn open_dir(&self, path: &[u8], entry: &[u8]) -> Result<OwnedFd, TransferError> {
        let opened = self.lookup.find_directory_below(self.dir.as_fd(), path);
        let dir = opened.map_err(|error| match error.raw_os_error().map(Errno::from_raw) {
            Some(Errno::ELOOP) => refused(entry, "a link lies on its way"),
            Some(Errno::ENOTDIR) => refused(entry, "something else than a directory lies on its way"),
            Some(Errno::ENOENT) => refused(entry, "its directory is not there"),
            _ => TransferError::io("open the directory of", entry_name(entry), error),
        })?;
        if is_pseudo(&dir).map_err(|error| TransferError::io("look at the directory of", entry_name(entry), error))? {
            return Err(TransferError::PseudoFileSystem { path: entry_name(entry) });
        }

        Ok(dir)
    }

    fn make_dir(&mut self, dir: OwnedFd, name: &[u8], entry: CopyEntry) -> Result<(), TransferError> {
        match mkdirat(&dir, name, Mode::S_IRWXU) {
            Ok(()) if self.directories.len() >= MAX_DIRECTORIES => Err(TransferError::TooManyDirectories),
            Ok(()) => {
                self.directories.push(entry);
                Ok(())
            }
            // An existing directory keeps its content and permissions.
            Err(Errno::EEXIST) => match kind_at(dir.as_fd(), name) {
                Some(SFlag::S_IFDIR) => Ok(()),
                _ => Err(TransferError::Blocked { path: entry_name(&entry.path), why: "it is there and no directory" }),
            },
            Err(errno) => Err(TransferError::io("make directory", entry_name(&entry.path), errno)),
        }
    }

    fn make_file(&mut self, dir: OwnedFd, name: &[u8], entry: CopyEntry) -> Result<(), TransferError> {
        let failed = |errno: Errno| TransferError::io("make", entry_name(&entry.path), errno);
        let flags = OFlag::O_WRONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let file = if remove_existing(dir.as_fd(), name, &entry)? {
            openat(&dir, name, flags | OFlag::O_CREAT | OFlag::O_EXCL, Mode::S_IRUSR | Mode::S_IWUSR)
        } else {
            // The name is a mount point, such as /etc/hosts of a container, and cannot be replaced. A regular file is
            // overwritten in place.
            match kind_at(dir.as_fd(), name) {
                Some(SFlag::S_IFREG) => openat(&dir, name, flags | OFlag::O_TRUNC, Mode::empty()),
                _ => Err(Errno::EBUSY),
            }
        };
        self.file = Some((File::from(file.map_err(failed)?), entry));
        Ok(())
    }

    fn finish_file(&mut self) -> Result<(), TransferError> {
        let Some((file, entry)) = self.file.take() else { return Ok(()) };
        let failed = |error: io::Error| TransferError::io("set permissions of", entry_name(&entry.path), error);
        self.set_attributes(&file, &entry).map_err(failed)
    }

    /// Sets owner, permissions and times. The owner comes first, because a change of the owner clears the set-uid bit.
    fn set_attributes(&self, file: &File, entry: &CopyEntry) -> io::Result<()> {
        if self.policy.owners {
            ignore_eperm(fchown(file.as_fd(), Some(Uid::from_raw(entry.uid)), Some(Gid::from_raw(entry.gid))))?;
        }
        ignore_eperm(fchmod(file, Mode::from_bits_truncate((entry.mode & self.policy.bits) as mode_t)))?;
        ignore_eperm(futimens(file, &time(entry), &time(entry)))
    }

    fn make_symlink(&self, dir: OwnedFd, name: &[u8], entry: &CopyEntry) -> Result<Option<CopyLeft>, TransferError> {
        if entry.link.is_empty() || entry.link.contains(&0) {
            return Err(refused(&entry.path, "the link has no usable text"));
        }
        if !self.policy.outside_links && symlink_escapes(&entry.path, &entry.link) {
            let why = format!("it is a link out of what is copied, to {:?}", lossy(&entry.link));
            return Ok(Some(CopyLeft { path: entry.path.clone(), why }));
        }

        let failed = |errno: Errno| TransferError::io("make link", entry_name(&entry.path), errno);
        if !remove_existing(dir.as_fd(), name, entry)? {
            return Err(failed(Errno::EBUSY));
        }

        symlinkat(&entry.link[..], &dir, name).map_err(failed)?;
        let meta = || -> io::Result<()> {
            if self.policy.owners {
                let uid = Uid::from_raw(entry.uid);
                let gid = Gid::from_raw(entry.gid);
                ignore_eperm(fchownat(&dir, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW))?;
            }
            ignore_eperm(utimensat(&dir, name, &time(entry), &time(entry), UtimensatFlags::NoFollowSymlink))
        };
        meta().map_err(|error| TransferError::io("set the owner of", entry_name(&entry.path), error))?;
        Ok(None)
    }

    fn make_hard_link(&self, dir: OwnedFd, name: &[u8], entry: &CopyEntry) -> Result<(), TransferError> {
        let out = || refused(&entry.path, "the hard link leads out of the tree");
        let full_path = join(&self.name, &entry.link);
        let mut parts = names(&full_path).filter(|_| !entry.link.is_empty()).ok_or_else(out)?;
        let old = parts.pop().unwrap_or_default();
        let from = self.open_dir(&parts.join(&b'/'), &entry.path)?;
        if kind_at(from.as_fd(), old) != Some(SFlag::S_IFREG) {
            return Err(refused(&entry.path, "the hard link leads to no file of the tree"));
        }

        let failed = |errno: Errno| TransferError::io("link", entry_name(&entry.path), errno);
        if !remove_existing(dir.as_fd(), name, entry)? {
            return Err(failed(Errno::EBUSY));
        }
        linkat(&from, old, &dir, name, AtFlags::empty()).map_err(failed)
    }
}

/// Removes the file or link with this name, if there is one. A directory is an error. Returns `false` for a mount
/// point, which cannot be removed.
fn remove_existing(dir: BorrowedFd<'_>, name: &[u8], entry: &CopyEntry) -> Result<bool, TransferError> {
    match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(true),
        Err(Errno::EBUSY) => Ok(false),
        Err(Errno::EISDIR | Errno::EPERM) if kind_at(dir, name) == Some(SFlag::S_IFDIR) => {
            Err(TransferError::Blocked { path: entry_name(&entry.path), why: "it is there and a directory" })
        }
        Err(errno) => Err(TransferError::io("replace", entry_name(&entry.path), errno)),
    }
}

fn kind_at(dir: BorrowedFd<'_>, name: &[u8]) -> Option<SFlag> {
    fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW).ok().map(|stat| kind(&stat))
}

/// Ignores EPERM: a user who may not set a file's owner, permissions or times still gets the file.
fn ignore_eperm(result: nix::Result<()>) -> io::Result<()> {
    match result {
        Err(Errno::EPERM) => Ok(()),
        result => Ok(result?),
    }
}

fn time(entry: &CopyEntry) -> TimeSpec {
    TimeSpec::new(entry.mtime, i64::from(entry.mtime_nanos.min(999_999_999)))
}

fn refused(path: &[u8], why: &'static str) -> TransferError {
    TransferError::Refused { path: lossy(path), why }
}

/// Prefixes the entry path in an error with the tree's root path, so that the user can find the file.
fn with_root_path(root_path: &[u8], mut error: TransferError) -> TransferError {
    if let TransferError::Io { path, .. }
    | TransferError::Blocked { path, .. }
    | TransferError::PseudoFileSystem { path } = &mut error
    {
        *path = if path == "." { lossy(root_path) } else { lossy(&join(root_path, path.as_bytes())) };
    }
    error
}

/// An entry's path for error messages; `.` for the root.
fn entry_name(path: &[u8]) -> String {
    if path.is_empty() { ".".to_owned() } else { lossy(path) }
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}
