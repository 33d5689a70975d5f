//! Creates files below one directory and never outside of it. The kernel resolves each path from the directory's
//! descriptor with `RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS`. The last component of a path is never followed if it is a
//! symlink.
//!
//! The directory is an unpacked layer of an image. overlayfs stacks such layers, and two markers let a layer hide files
//! of the layers below: a *whiteout* hides one name, and an *opaque* directory hides all content under its path.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _};
use std::path::Path;

use minipod_fs::lookup::open_within;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, OpenHow, ResolveFlag, open, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, UtimensatFlags, fchmod, fstatat, futimens, mkdirat, mknodat, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};
use xattr::FileExt as _;

/// Maximum number of symlinks followed while resolving one path, as in the kernel.
const MAX_LINKS: u64 = 40;
/// The extended attribute that makes a directory opaque.
const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

/// Owner, permissions, modification time and extended attributes of a file.
#[derive(Debug)]
pub(super) struct Meta<'a> {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Permission bits with setuid, setgid and sticky.
    pub(super) mode: u32,
    pub(super) mtime: TimeSpec,
    pub(super) xattrs: Vec<(&'a OsStr, &'a [u8])>,
}

/// The attributes of a directory that belong to the image, read from an unpacked layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
    /// Seconds and nanoseconds.
    mtime: (i64, i64),
    xattrs: Vec<(OsString, Vec<u8>)>,
}

impl Attributes {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let mtime = (metadata.mtime(), metadata.mtime_nsec());
        let xattrs = layer_xattrs(file)?;
        Ok(Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777, mtime, xattrs })
    }

    /// The same attributes, to set them on another directory.
    pub(super) fn meta(&self) -> Meta<'_> {
        let xattrs = self.xattrs.iter().map(|(name, value)| (name.as_os_str(), value.as_slice())).collect();
        let mtime = TimeSpec::new(self.mtime.0, self.mtime.1);
        Meta { uid: self.uid, gid: self.gid, mode: self.mode, mtime, xattrs }
    }

    /// Whether `self` and `other` are equal, apart from the modification time.
    pub(super) fn equals_except_mtime(&self, other: &Self) -> bool {
        *self == Self { mtime: self.mtime, ..other.clone() }
    }

    /// All attributes as a string, for hashing. Different attributes give different strings.
    pub(super) fn as_text(&self) -> String {
        format!("{self:?}")
    }
}

/// Whether an extended attribute belongs to the image. The others belong to the host: security labels of another
/// machine, and the markers of overlayfs, which a layer must not be able to forge.
pub(super) fn is_image_xattr(xattr: &[u8]) -> bool {
    xattr == b"security.capability" || xattr.starts_with(b"user.")
}

/// The extended attributes that unpacking can give a file, sorted by name.
pub(super) fn layer_xattrs(file: &File) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let names = match file.list_xattr() {
        Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => return Ok(Vec::new()),
        names => names?,
    };

    let mut xattrs = Vec::new();
    for name in names.filter(|name| is_image_xattr(name.as_bytes()) || name == OPAQUE_XATTR) {
        if let Some(value) = file.get_xattr(&name)? {
            xattrs.push((name, value));
        }
    }

    xattrs.sort();
    Ok(xattrs)
}

/// The type bits of a file's mode.
pub(super) fn file_type(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}

/// The path of `name` in the directory `parent`.
pub(super) fn join(parent: &[u8], name: &[u8]) -> Vec<u8> {
    if parent.is_empty() { name.to_vec() } else { [parent, b"/", name].concat() }
}

/// Splits a path into its parent directory, which is empty for the top, and its last component.
pub(super) fn parent_and_name(path: &[u8]) -> (&[u8], &[u8]) {
    path.iter().rposition(|byte| *byte == b'/').map_or((&[][..], path), |slash| (&path[..slash], &path[slash + 1..]))
}

/// An open directory of the tree.
#[derive(Debug)]
pub(super) struct Dir(OwnedFd);

/// The type of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryKind {
    Nothing,
    Dir,
    /// The overlayfs marker that hides this name in the layers below.
    Whiteout,
    Other,
}

impl Dir {
    /// Opens the top directory of a tree.
    pub(super) fn top(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(Self(open(path, flags, Mode::empty())?))
    }

    /// Opens a directory below this one by its relative path, which may be empty. Fails with `ELOOP` at a symlink.
    pub(super) fn open(&self, path: &[u8]) -> io::Result<Self> {
        let how = OpenHow::new()
            .flags(OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        let path = if path.is_empty() { b"." } else { path };
        Ok(Self(open_within(&self.0, path, how)?))
    }

    /// Like [`Dir::open`], also for an unpacked directory whose last component makes its path too long for the kernel.
    pub(super) fn open_any_depth(&self, path: &[u8]) -> io::Result<Self> {
        let (parent, name) = parent_and_name(path);
        self.open(parent)?.open(name)
    }

    /// The names in this directory. Listing them does not write an access time.
    pub(super) fn names(&self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_NOATIME | OFlag::O_CLOEXEC;
        let entries = nix::dir::Dir::openat(&self.0, ".", flags, Mode::empty())?.into_iter();
        let names = entries.map(|entry| Ok(entry?.file_name().to_bytes().to_vec()));
        Ok(names.filter(|name| !matches!(name.as_deref(), Ok(b"." | b".."))))
    }

    /// The directory as a file, for its attributes.
    pub(super) fn to_file(&self) -> io::Result<File> {
        self.0.try_clone().map(File::from)
    }

    /// Like [`Dir::open`], but creates missing directories (mode 0755, owned by root). Also returns how many
    /// directories it created. They are always the last components of the path.
    pub(super) fn open_or_make(&self, path: &[u8]) -> io::Result<(Self, u64)> {
        match self.open(path) {
            // The path may contain a whiteout, which is not a directory.
            Err(error) if is_missing_or_no_dir(&error) => {}
            result => return Ok((result?, 0)),
        }

        let mut dir = self.open(b"")?;
        let mut created_dirs = 0;
        for name in path.split(|b| *b == b'/') {
            let found = dir.kind_of(name)?;
            if found == EntryKind::Whiteout {
                dir.remove(name)?;
            }

            dir = if matches!(found, EntryKind::Nothing | EntryKind::Whiteout) {
                created_dirs += 1;
                dir.make_dir(name)?
            } else {
                dir.open(name)?
            };
            if found == EntryKind::Whiteout {
                // This layer deleted the directory from the lower layers and creates a new one, so the content of the
                // old directory must stay hidden.
                dir.make_opaque()?;
            }
        }

        Ok((dir, created_dirs))
    }

    /// Resolves the symlinks in a path. Each symlink resolves as it would in a container that has this directory as its
    /// root, so no symlink escapes this directory. Names that do not exist stay as they are written. Also returns how
    /// many names were looked up. Fails with `ELOOP` after too many symlinks.
    pub(super) fn resolve_links(&self, path: &[u8]) -> io::Result<(Vec<u8>, u64)> {
        // The names are in reverse order, because the loop pops them from the end.
        let names = |path: &[u8]| path.split(|byte| *byte == b'/').rev().map(<[u8]>::to_vec).collect::<Vec<_>>();
        let mut remaining = names(path);
        let mut resolved = Vec::new();
        let mut links = 0;
        let mut lookups = 0;

        while let Some(name) = remaining.pop() {
            lookups += 1;
            match name.as_slice() {
                b"" | b"." => continue,
                b".." => {
                    resolved.pop();
                    continue;
                }
                _ => {}
            }

            match self.open(&resolved.join(&b'/')).and_then(|dir| dir.read_link(&name)) {
                Ok(Some(target)) => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(Errno::ELOOP.into());
                    }
                    if target.as_bytes().starts_with(b"/") {
                        resolved.clear();
                    }
                    remaining.extend(names(target.as_bytes()));
                }
                Ok(None) => resolved.push(name),
                Err(error) if is_missing_or_no_dir(&error) => resolved.push(name),
                Err(error) => return Err(error),
            }
        }

        Ok((resolved.join(&b'/'), lookups))
    }

    /// The kind of file that has this name.
    pub(super) fn kind_of(&self, name: &[u8]) -> io::Result<EntryKind> {
        Ok(match self.stat(name)? {
            None => EntryKind::Nothing,
            Some(stat) => match file_type(&stat) {
                SFlag::S_IFDIR => EntryKind::Dir,
                SFlag::S_IFCHR if stat.st_rdev == 0 => EntryKind::Whiteout,
                _ => EntryKind::Other,
            },
        })
    }

    /// `lstat` of a name; `None` if there is no such file.
    pub(super) fn stat(&self, name: &[u8]) -> io::Result<Option<FileStat>> {
        match fstatat(&self.0, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::ENOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// `lstat` of a name that must exist.
    pub(super) fn stat_existing(&self, name: &[u8]) -> io::Result<FileStat> {
        Ok(fstatat(&self.0, name, AtFlags::AT_SYMLINK_NOFOLLOW)?)
    }

    /// Creates an empty directory, mode 0755.
    pub(super) fn make_dir(&self, name: &[u8]) -> io::Result<Self> {
        mkdirat(&self.0, name, Mode::from_bits_truncate(0o755))?;
        let dir = self.open(name)?;
        // mkdir applies the umask, so the mode is set again.
        fchmod(&dir.0, Mode::from_bits_truncate(0o755))?;
        Ok(dir)
    }

    /// Creates a new file and opens it for writing.
    pub(super) fn make_file(&self, name: &[u8]) -> io::Result<File> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(File::from(openat(&self.0, name, flags, Mode::from_bits_truncate(0o600))?))
    }

    /// Opens a regular file for reading.
    pub(super) fn open_file(&self, name: &[u8]) -> io::Result<File> {
        let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(File::from(openat(&self.0, name, flags, Mode::empty())?))
    }

    /// Opens an existing regular file for writing, and keeps its content.
    pub(super) fn open_file_for_writing(&self, name: &[u8]) -> io::Result<File> {
        let flags = OFlag::O_WRONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(File::from(openat(&self.0, name, flags, Mode::empty())?))
    }

    /// The target of a symlink; `None` for any other file.
    pub(super) fn read_link(&self, name: &[u8]) -> io::Result<Option<OsString>> {
        match readlinkat(&self.0, name) {
            Ok(target) => Ok(Some(target)),
            Err(Errno::EINVAL) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether this directory hides the content that the layers below have in it.
    pub(super) fn is_opaque(&self) -> bool {
        let mark = self.to_file().and_then(|file| file.get_xattr(OPAQUE_XATTR));
        mark.is_ok_and(|mark| mark.is_some())
    }

    /// The attributes of this directory that belong to the image.
    pub(super) fn attributes(&self) -> io::Result<Attributes> {
        let mut attributes = Attributes::of(&self.to_file()?)?;
        attributes.xattrs.retain(|(name, _)| name != OPAQUE_XATTR);
        Ok(attributes)
    }

    /// Creates a symlink. Its target is not checked.
    pub(super) fn make_symlink(&self, name: &[u8], text: &[u8]) -> io::Result<()> {
        Ok(symlinkat(text, &self.0, name)?)
    }

    /// Creates a hard link to `from/old`. If that is a symlink, it is not followed.
    pub(super) fn make_link(&self, name: &[u8], from: &Self, old: &[u8]) -> io::Result<()> {
        Ok(linkat(&from.0, old, &self.0, name, AtFlags::empty())?)
    }

    /// Creates a named pipe.
    pub(super) fn make_fifo(&self, name: &[u8]) -> io::Result<()> {
        Ok(mknodat(&self.0, name, SFlag::S_IFIFO, Mode::from_bits_truncate(0o600), 0)?)
    }

    /// Creates a whiteout: it hides this name in the layers below.
    pub(super) fn make_whiteout(&self, name: &[u8]) -> io::Result<()> {
        Ok(mknodat(&self.0, name, SFlag::S_IFCHR, Mode::empty(), 0)?)
    }

    /// Makes this directory opaque: it hides the content that the layers below have in it.
    pub(super) fn make_opaque(&self) -> io::Result<()> {
        self.to_file()?.set_xattr(OPAQUE_XATTR, b"y")
    }

    /// Removes a file, or a directory with everything in it.
    pub(super) fn remove(&self, name: &[u8]) -> io::Result<()> {
        match unlinkat(&self.0, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => Ok(()),
            Err(Errno::EISDIR) => {
                minipod_fs::remove::content(&self.open(name)?.0)?;
                Ok(unlinkat(&self.0, name, UnlinkatFlags::RemoveDir)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Sets the owner, permissions and attributes of this directory. The caller sets the modification time later,
    /// because each new file in the directory changes that time.
    pub(super) fn set_meta(&self, meta: &Meta<'_>) -> io::Result<()> {
        set_meta(&self.to_file()?, meta)
    }

    /// Sets the modification and access time of this directory.
    pub(super) fn set_mtime(&self, mtime: TimeSpec) -> io::Result<()> {
        Ok(futimens(&self.0, &mtime, &mtime)?)
    }

    /// Sets the owner and mtime of a symlink or pipe, and with `has_mode` its permissions.
    pub(super) fn set_meta_of(&self, name: &[u8], meta: &Meta<'_>, has_mode: bool) -> io::Result<()> {
        let uid = Some(Uid::from_raw(meta.uid));
        let gid = Some(Gid::from_raw(meta.gid));
        fchownat(&self.0, name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        if has_mode {
            // With `O_PATH` the pipe is opened for neither reading nor writing, so this does not block. `O_NOFOLLOW`
            // excludes a symlink.
            let pipe = openat(&self.0, name, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?;
            let path = format!("/proc/self/fd/{}", pipe.as_raw_fd());
            let mode = Mode::from_bits_truncate(meta.mode);
            nix::sys::stat::fchmodat(AT_FDCWD, path.as_str(), mode, nix::sys::stat::FchmodatFlags::FollowSymlink)?;
        }

        Ok(utimensat(&self.0, name, &meta.mtime, &meta.mtime, UtimensatFlags::NoFollowSymlink)?)
    }
}

/// Whether an error says that a path leads through a symlink, or through something else that is not a directory.
pub(super) fn is_blocked(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| code == Errno::ELOOP as i32 || code == Errno::ENOTDIR as i32)
}

/// Whether the error says that a path does not exist, or passes through a non-directory.
fn is_missing_or_no_dir(error: &io::Error) -> bool {
    [Errno::ENOENT, Errno::ENOTDIR].map(|no| Some(no as i32)).contains(&error.raw_os_error())
}

/// Sets all metadata of a file. The order matters: a change of the owner clears setuid and capabilities.
pub(super) fn set_file_meta(file: &File, meta: &Meta<'_>) -> io::Result<()> {
    set_meta(file, meta)?;
    Ok(futimens(file, &meta.mtime, &meta.mtime)?)
}

/// Gives `to` the metadata of `from`.
pub(super) fn copy_meta(from: &File, to: &File) -> io::Result<()> {
    let attributes = Attributes::of(from)?;
    for (name, _) in layer_xattrs(to)? {
        if !attributes.xattrs.iter().any(|(wanted, _)| *wanted == name) {
            to.remove_xattr(name)?;
        }
    }
    set_file_meta(to, &attributes.meta())
}

fn set_meta(file: &File, meta: &Meta<'_>) -> io::Result<()> {
    fchown(file.as_fd(), Some(Uid::from_raw(meta.uid)), Some(Gid::from_raw(meta.gid)))?;
    fchmod(file, Mode::from_bits_truncate(meta.mode))?;
    for (name, value) in &meta.xattrs {
        file.set_xattr(name, value)?;
    }
    Ok(())
}
