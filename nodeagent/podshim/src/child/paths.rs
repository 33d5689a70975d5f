//! Resolves paths in a container's root or in a volume, and creates missing components. The kernel confines every
//! lookup to an open directory.

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use minipod_fs::lookup::open_within;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, mkdirat, umask};

use super::report::{SetupError, SetupResult};

/// The maximum number of dangling symbolic links on one path. The kernel itself follows at most 40 links.
const MAX_BROKEN_LINKS: usize = 40;

/// Opens a path of the container. Symbolic links are resolved within the container's root.
pub fn open_in_root(root: impl AsFd, path: &Path) -> Result<OwnedFd, Errno> {
    resolve(root, path, ResolveFlag::RESOLVE_IN_ROOT)
}

fn resolve(root: impl AsFd, path: &Path, within: ResolveFlag) -> Result<OwnedFd, Errno> {
    let how =
        OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(within | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    open_within(root, path, how)
}

/// As [`open_in_root`], but creates missing path components. The last component is a directory if `ends_in_dir` is
/// true, and otherwise an empty file. If the last component exists, it must already have that type.
pub fn open_mount_point(root: &OwnedFd, path: &str, ends_in_dir: bool) -> SetupResult<OwnedFd> {
    let failure = |errno| SetupError::container("make mount point", path, errno);
    if !path.starts_with('/') {
        return Err(failure(Errno::EINVAL).because("it must be absolute"));
    }

    let missing = MissingParts { dir_mode: 0o755, ends_in_dir };
    let fd = open_or_make(root, Path::new(path), ResolveFlag::RESOLVE_IN_ROOT, missing).map_err(failure)?;

    // Without this check, the kernel would only report an invalid mount.
    match (is_dir(&fd).map_err(failure)?, ends_in_dir) {
        (true, false) => Err(failure(Errno::EISDIR).because("what is mounted there is a file")),
        (false, true) => Err(failure(Errno::ENOTDIR).because("what is mounted there is a directory")),
        _ => Ok(fd),
    }
}

/// How to create missing path components.
#[derive(Clone, Copy)]
pub struct MissingParts {
    /// The permissions of new directories.
    pub dir_mode: u32,
    /// Whether the last component is a directory. Otherwise it is an empty file.
    pub ends_in_dir: bool,
}

/// Opens a path below `root` and creates missing components. The kernel resolves each component from `root` again, and
/// a missing component is created in the directory that was found. So an attacker gains nothing by replacing a
/// directory with a symbolic link while this function runs.
pub fn open_or_make(root: &OwnedFd, path: &Path, within: ResolveFlag, missing: MissingParts) -> Result<OwnedFd, Errno> {
    let mut path = path.to_owned();
    for _ in 0..MAX_BROKEN_LINKS {
        match open_or_make_until_link(root, &path, within, missing)? {
            Resolved::Opened(fd) => return Ok(fd),
            Resolved::Link(rewritten) => path = rewritten,
        }
    }
    Err(Errno::ELOOP)
}

enum Resolved {
    Opened(OwnedFd),
    /// The path contains a dangling symbolic link. This is the same path with the link replaced by its target.
    Link(PathBuf),
}

fn open_or_make_until_link(
    root: &OwnedFd,
    path: &Path,
    within: ResolveFlag,
    missing: MissingParts,
) -> Result<Resolved, Errno> {
    let names: Vec<&OsStr> = path
        .components()
        .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
        .map(Component::as_os_str)
        .collect();
    let full_path: PathBuf = [OsStr::new(".")].iter().chain(&names).collect();
    match resolve(root, &full_path, within) {
        Err(Errno::ENOENT) => {}
        result => return result.map(Resolved::Opened),
    }

    let mut prefix = PathBuf::new();
    let mut current = resolve(root, Path::new("."), within)?;
    for (index, name) in names.iter().enumerate() {
        let parent_path = prefix.clone();
        prefix.push(name);
        current = match resolve(root, &prefix, within) {
            Err(Errno::ENOENT) => {
                let result = if missing.ends_in_dir || index + 1 < names.len() {
                    let mask = umask(Mode::empty());
                    let result = mkdirat(&current, *name, Mode::from_bits_truncate(missing.dir_mode));
                    umask(mask);
                    result
                } else {
                    let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
                    openat(&current, *name, flags, Mode::from_bits_truncate(0o644)).map(drop)
                };

                match result {
                    // The name exists but does not resolve, so it is a dangling symbolic link. Full OS images have such
                    // links, for example /etc/resolv.conf, so create the link's target. In a volume, a dangling link is
                    // an error.
                    Err(Errno::EEXIST) if within == ResolveFlag::RESOLVE_IN_ROOT => {
                        let target = readlinkat(&current, *name).map_err(|_| Errno::EEXIST)?;
                        let rest: PathBuf = names[index + 1..].iter().collect();
                        // If the target is absolute, this path starts at the root again.
                        return Ok(Resolved::Link(parent_path.join(target).join(rest)));
                    }
                    result => result?,
                }
                resolve(root, &prefix, within)?
            }
            result => result?,
        };
    }

    Ok(Resolved::Opened(current))
}

/// The file type.
pub fn kind_of(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits())
}

/// Whether `fd` refers to a directory.
pub fn is_dir(fd: impl AsFd) -> Result<bool, Errno> {
    Ok(kind_of(&fstat(fd)?) == SFlag::S_IFDIR)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;
    use crate::child::rootfs::open_dir;

    /// The test's root has the symbolic links `/etc/resolv.conf -> ../run/deep/resolv.conf` and `/var/run -> /run`, a
    /// link that points above the root, and a link to itself.
    #[test]
    fn missing_paths_are_created_at_symlink_targets() {
        use std::os::unix::fs::symlink;
        let in_root = ResolveFlag::RESOLVE_IN_ROOT;
        for (path, ends_in_dir, within, made) in [
            ("/a/b", true, in_root, Ok("a/b")),
            ("a/b/../c", true, in_root, Ok("a/c")),
            ("/../../a", false, in_root, Ok("a")),
            ("/", true, in_root, Ok("")),
            ("/etc/resolv.conf", false, in_root, Ok("run/deep/resolv.conf")),
            ("/var/run/deep/f", false, in_root, Ok("run/deep/f")),
            ("/etc/out/f", false, in_root, Ok("elsewhere/f")),
            ("/etc/circle/f", false, in_root, Err(Errno::ELOOP)),
            ("etc/resolv.conf", false, ResolveFlag::RESOLVE_BENEATH, Err(Errno::EEXIST)),
            ("var/run", true, ResolveFlag::RESOLVE_BENEATH, Err(Errno::EXDEV)),
        ] {
            let dir = tempfile::tempdir().expect("tempdir");
            let at = |name: &str| dir.path().join(name);
            for name in ["etc", "var"] {
                std::fs::create_dir(at(name)).expect("make");
            }

            for (target, name) in [
                ("../run/deep/resolv.conf", "etc/resolv.conf"),
                ("/run", "var/run"),
                ("../../../elsewhere", "etc/out"),
                ("circle", "etc/circle"),
            ] {
                symlink(target, at(name)).expect("link");
            }

            let root = open_dir(&dir.path().to_string_lossy()).expect("open");
            let found = open_or_make(&root, Path::new(path), within, MissingParts { dir_mode: 0o755, ends_in_dir });
            let found = found.map(|location| std::fs::read_link(format!("/proc/self/fd/{}", location.as_raw_fd())));
            let found = found.map(|location| location.expect("a path"));
            assert_eq!(found, made.map(at), "{path}");
            assert!(found.is_err() || found.is_ok_and(|location| location.is_dir() == ends_in_dir), "{path}");
        }
    }
}
