//! The directory of the releases, and the links that select one. Each change of a link is one synced rename.
//!
//! ```text
//! /opt/minipod/releases/VERSION   an unpacked archive
//!              current            the release that the services start
//!              previous           the release that `minictl upgrade undo` returns to
//!              fallback           during a switch: the release to roll back to
//!              incoming           an upload or a copy in progress
//! ```

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use minipod_fs::replace::sync_parent;
use minipod_fs::{FileError, file_error, ignore_absence};
use minipod_release::{KEYS_DIR, ReleaseInfo, Version};
use rustix::fs::StatVfsMountFlags;

use crate::InstallationError;

/// The directory of a machine's releases. The data directory is not suitable: it may be unmounted or `noexec`.
pub const ROOT: &str = "/opt/minipod";
/// The file of a release that has its version and levels.
pub const INFO_FILE: &str = "share/minipod/release";
/// The file of an uploaded release that has the checksum of its archive.
pub(crate) const CHECKSUM_FILE: &str = "archive.sha256";
const RELEASES: &str = "releases";

/// A link to a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// The release that the services start.
    Current,
    /// The release before the last upgrade.
    Previous,
    /// Exists while the current release is on trial.
    Fallback,
}

/// The releases of one machine.
#[derive(Debug, Clone)]
pub struct Installation {
    pub(crate) root: PathBuf,
    pub(crate) keys_dir: PathBuf,
}

impl Installation {
    /// The installation at the standard paths. It may not exist.
    #[must_use]
    pub fn of_this_machine() -> Installation {
        Installation::at(Path::new(ROOT), Path::new(KEYS_DIR))
    }

    /// An installation at other paths.
    #[must_use]
    pub fn at(root: &Path, keys_dir: &Path) -> Installation {
        Installation { root: root.to_owned(), keys_dir: keys_dir.to_owned() }
    }

    /// Creates the directories, so that every user can run the binaries in them.
    ///
    /// # Errors
    /// When the disk cannot be written, or is mounted `noexec`.
    pub fn create(&self) -> Result<(), FileError> {
        for dir in [self.root.clone(), self.root.join(RELEASES)] {
            fs::create_dir_all(&dir).map_err(file_error("create", &dir))?;
            fs::set_permissions(&dir, Permissions::from_mode(0o755)).map_err(file_error("set the mode of", &dir))?;
        }

        if rustix::fs::statvfs(&self.root).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
            return Err(file_error("run binaries in", &self.root)(io::Error::other("it is mounted noexec")));
        }
        Ok(())
    }

    /// The directory of a release, whether or not it exists.
    #[must_use]
    pub fn release_dir(&self, version: &Version) -> PathBuf {
        self.root.join(RELEASES).join(version.as_str())
    }

    /// The version and the levels that an unpacked release states.
    ///
    /// # Errors
    /// When the release is missing or damaged.
    pub fn info(&self, version: &Version) -> Result<ReleaseInfo, InstallationError> {
        let dir = self.release_dir(version);
        if !dir.is_dir() {
            return Err(InstallationError::NotUnpacked(version.clone()));
        }
        read_info(&dir)
    }

    /// All unpacked releases, oldest first.
    #[must_use]
    pub fn releases(&self) -> Vec<Version> {
        let entries = fs::read_dir(self.root.join(RELEASES)).into_iter().flatten().flatten();
        let mut versions: Vec<Version> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        versions.sort();
        versions
    }

    /// The release that contains `program`, which is a path without links.
    #[must_use]
    pub fn release_of(&self, program: &Path) -> Option<Version> {
        let releases = self.root.join(RELEASES).canonicalize().ok()?;
        program.strip_prefix(releases).ok()?.iter().next()?.to_str()?.parse().ok()
    }

    /// The path of a link.
    #[must_use]
    pub fn link_path(&self, link: Link) -> PathBuf {
        self.root.join(match link {
            Link::Current => "current",
            Link::Previous => "previous",
            Link::Fallback => "fallback",
        })
    }

    /// The release that a link selects.
    #[must_use]
    pub fn read_link(&self, link: Link) -> Option<Version> {
        fs::read_link(self.link_path(link)).ok()?.file_name()?.to_str()?.parse().ok()
    }

    /// Points a link to a release.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn set_link(&self, link: Link, version: &Version) -> Result<(), FileError> {
        let draft = self.root.join("link.new");
        ignore_absence(fs::remove_file(&draft)).map_err(file_error("remove", &draft))?;
        symlink(Path::new(RELEASES).join(version.as_str()), &draft).map_err(file_error("create", &draft))?;

        rename_durably(&draft, &self.link_path(link))
    }

    /// Replaces the link `to` with the link `from`. This needs no free space.
    ///
    /// # Errors
    /// When `from` is missing, or the disk cannot be written.
    pub fn move_link(&self, from: Link, to: Link) -> Result<(), FileError> {
        rename_durably(&self.link_path(from), &self.link_path(to))
    }

    /// Removes a link, if it exists.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn remove_link(&self, link: Link) -> Result<(), FileError> {
        let path = self.link_path(link);
        ignore_absence(fs::remove_file(&path)).and_then(|()| sync_parent(&path)).map_err(file_error("remove", &path))
    }

    /// Takes the lock for changing releases and links. Returns `None` if another process has it.
    ///
    /// # Errors
    /// When the installation does not exist.
    pub fn try_lock(&self) -> Result<Option<File>, FileError> {
        let dir = File::open(&self.root).map_err(file_error("open", &self.root))?;
        match dir.try_lock() {
            Ok(()) => Ok(Some(dir)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(file_error("lock", &self.root)(error)),
        }
    }

    /// Like [`Installation::try_lock`], but waits a moment for a process that only tests the lock.
    ///
    /// # Errors
    /// When another process keeps the lock.
    pub fn lock(&self) -> Result<File, InstallationError> {
        for _ in 0..50 {
            if let Some(lock) = self.try_lock()? {
                return Ok(lock);
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        Err(InstallationError::Busy)
    }

    /// The directory in which a release is assembled.
    #[must_use]
    pub fn incoming_dir(&self) -> PathBuf {
        self.root.join("incoming")
    }

    /// Removes what is left of an earlier upload or copy.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn clear_incoming(&self) -> Result<(), FileError> {
        let dir = self.incoming_dir();
        ignore_absence(fs::remove_dir_all(&dir)).map_err(file_error("remove", &dir))
    }

    /// Makes the complete directory `tree`, which is in [`Installation::incoming_dir`], a release. It replaces one with
    /// the same version.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn add_release(&self, tree: &Path, version: &Version) -> Result<(), FileError> {
        let flushed = File::open(tree).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
        flushed.map_err(file_error("flush", tree))?;

        self.remove_release(version)?;
        rename_durably(tree, &self.release_dir(version))?;
        self.clear_incoming()
    }

    /// Removes the releases that no link selects, and that no agent runs. One of `minictl up` needs its release for
    /// each new pod.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn remove_unused_releases(&self) -> Result<(), FileError> {
        let linked = [Link::Current, Link::Previous, Link::Fallback].map(|link| self.read_link(link));
        let running = running_agents().into_iter().map(|program| self.release_of(&program));
        let used: Vec<Version> = linked.into_iter().chain(running).flatten().collect();

        for version in self.releases() {
            if !used.contains(&version) {
                self.remove_release(&version)?;
            }
        }
        Ok(())
    }

    /// The rename comes first, so that a partly removed release is never listed.
    fn remove_release(&self, version: &Version) -> Result<(), FileError> {
        let dir = self.release_dir(version);
        let removed = self.root.join("removed");

        ignore_absence(fs::remove_dir_all(&removed)).map_err(file_error("remove", &removed))?;
        ignore_absence(fs::rename(&dir, &removed)).map_err(file_error("remove", &dir))?;
        ignore_absence(fs::remove_dir_all(&removed)).map_err(file_error("remove", &removed))
    }

    /// The space that is free for releases, in bytes.
    ///
    /// # Errors
    /// When the installation does not exist.
    pub fn free_bytes(&self) -> Result<u64, FileError> {
        let usage = rustix::fs::statvfs(&self.root).map_err(|errno| file_error("examine", &self.root)(errno.into()))?;
        Ok(usage.f_bavail.saturating_mul(usage.f_frsize))
    }

    /// The directory of the datastore snapshots that an API server's machine saves before it upgrades.
    #[must_use]
    pub fn snapshot_dir(&self) -> PathBuf {
        self.root.join("snapshot")
    }
}

/// Reads the version and the levels of the release in `dir`.
///
/// # Errors
/// When `dir` has no release.
pub fn read_info(dir: &Path) -> Result<ReleaseInfo, InstallationError> {
    let path = dir.join(INFO_FILE);
    Ok(ReleaseInfo::parse(&fs::read_to_string(&path).map_err(file_error("read", &path))?)?)
}

/// The binary of each agent on this machine.
fn running_agents() -> Vec<PathBuf> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    // The kernel keeps 15 bytes of a process's name.
    let agents = processes.filter(|dir| fs::read(dir.join("comm")).is_ok_and(|name| name == b"minipod-nodeage\n"));

    agents.filter_map(|dir| fs::read_link(dir.join("exe")).ok()).collect()
}

fn rename_durably(from: &Path, to: &Path) -> Result<(), FileError> {
    fs::rename(from, to).and_then(|()| sync_parent(to)).map_err(file_error("replace", to))
}
