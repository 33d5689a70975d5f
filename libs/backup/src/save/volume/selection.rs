//! Walks a whole volume, or only some entries of a directory as if nothing else were in it.
//!
//! Each selected entry has its own [`Walker`], so it may be on another file system. It is opened without following a
//! link, because a container may replace the entry or one of its parents at any time.

use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use minipod_tree_copy::{Entry, FileState, Walker};
use rustix::{
    fs::{self, FileType, Mode, OFlags, ResolveFlags},
    io::Errno,
};

use crate::error::{Context, Error};

/// Opens an `O_PATH` descriptor. Returns `None` if the path does not exist.
///
/// # Errors
/// `InvalidInput` if any component of the path is a symbolic link.
pub fn open_without_links(path: &Path) -> io::Result<Option<OwnedFd>> {
    match fs::openat2(fs::CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Ok(handle) => Ok(Some(handle)),
        Err(Errno::NOENT) => Ok(None),
        Err(Errno::LOOP) => {
            let why = "it is a symbolic link or leads through one, and backups and restores follow no links: mount the \
                       link's target, or leave the path out with --exclude-path";
            Err(io::Error::new(io::ErrorKind::InvalidInput, why))
        }
        Err(errno) => Err(errno.into()),
    }
}

/// A path that leads to the descriptor's inode for as long as the descriptor is open.
pub fn path_of_handle(handle: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()))
}

/// The path of an entry within a snapshot, in which the root has the empty path.
pub(crate) fn snapshot_path(entry: &str) -> &Path {
    Path::new(if entry == "." { "" } else { entry })
}

/// A selected entry, or a directory on the way to one.
struct Stop {
    path: PathBuf,
    is_selected: bool,
}

/// As [`Walker`], whose methods it mirrors.
pub(super) struct VolumeWalker {
    root: PathBuf,
    stops: VecDeque<Stop>,
    walker: Walker,
    /// The path of the walker's root within the volume.
    prefix: PathBuf,
    /// Whether the walker's further entries belong to the volume.
    descends: bool,
    path: Vec<u8>,
    is_read: bool,
    /// The file systems in the order in which they were found, and the position of the current one.
    devices: Vec<u64>,
    device_index: usize,
}

impl VolumeWalker {
    /// For `entries`, see [`super::SourceVolume::entries`].
    pub(super) fn new(root: &Path, entries: Option<&[String]>) -> Result<VolumeWalker, Error> {
        Ok(VolumeWalker {
            root: root.to_owned(),
            stops: stops_of(entries.unwrap_or_default()),
            walker: Walker::new(root)?,
            prefix: PathBuf::new(),
            descends: entries.is_none(),
            path: Vec::new(),
            is_read: true,
            devices: Vec::new(),
            device_index: 0,
        })
    }

    pub(super) fn advance(&mut self) -> Result<bool, Error> {
        let was_read = std::mem::replace(&mut self.is_read, false);
        if !self.descends && !was_read {
            let skipped = Path::new(std::ffi::OsStr::from_bytes(&self.path));
            self.stops.retain(|stop| !stop.path.starts_with(skipped));
        }

        if !(self.descends && self.walker.advance()) {
            let Some(stop) = self.stops.pop_front() else { return Ok(false) };
            self.go_to(&stop)?;
        }

        self.path.clear();
        self.path.extend(self.prefix.as_os_str().as_bytes());
        if !self.path.is_empty() && !self.walker.path().is_empty() {
            self.path.push(b'/');
        }
        self.path.extend(self.walker.path());
        Ok(true)
    }

    /// Makes `stop` the current entry of a new walker. A file is reached from its directory.
    fn go_to(&mut self, stop: &Stop) -> Result<(), Error> {
        let mut handle = self.open_stop(&stop.path)?;
        let stat = fs::fstat(&handle).context("inspect a selected path")?;
        let is_file = stop.is_selected && FileType::from_raw_mode(stat.st_mode) != FileType::Directory;

        self.descends = stop.is_selected && !is_file;
        self.prefix.clone_from(&stop.path);
        if is_file {
            self.prefix.pop();
            handle = self.open_stop(&self.prefix)?;
        }

        if !self.devices.contains(&stat.st_dev) {
            self.devices.push(stat.st_dev);
        }
        self.device_index = self.devices.iter().position(|device| *device == stat.st_dev).unwrap_or_default();

        self.walker = Walker::new(&path_of_handle(&handle))?;
        self.walker.advance();
        if !is_file {
            return Ok(());
        }

        self.walker.entry()?;
        let name = stop.path.file_name().unwrap_or_default().as_bytes();
        while self.walker.advance() {
            if self.walker.path() == name {
                return Ok(());
            }
        }
        Err(gone(&self.root.join(&stop.path)))
    }

    fn open_stop(&self, path: &Path) -> Result<OwnedFd, Error> {
        let path = self.root.join(path);
        open_without_links(&path).context(format_args!("open {}", path.display()))?.ok_or_else(|| gone(&path))
    }

    pub(super) fn path(&self) -> &[u8] {
        &self.path
    }

    pub(super) fn state(&self) -> Result<Option<FileState>, Error> {
        Ok(self.walker.state()?)
    }

    pub(super) fn entry(&mut self) -> Result<Option<Entry>, Error> {
        self.is_read = true;
        let entry = self.walker.entry().map_err(|error| self.with_prefix(error))?;
        Ok(entry.map(|entry| Entry { path: self.path.clone(), ..entry }))
    }

    /// A walker's errors name paths relative to its own root.
    fn with_prefix(&self, error: minipod_tree_copy::Error) -> Error {
        let error = Error::from(error);
        if self.prefix.as_os_str().is_empty() {
            return error;
        }
        error.within(self.root.join(&self.prefix).display())
    }

    pub(super) fn open(&self, entry: &Entry) -> Result<Option<File>, Error> {
        Ok(self.walker.open(entry)?)
    }

    pub(super) fn data_bytes(&self) -> u64 {
        self.walker.data_bytes()
    }

    /// Numbers the volume's file systems from 0.
    pub(super) fn device_index(&self) -> usize {
        self.device_index
    }
}

/// The entries and their parents, in walk order.
fn stops_of(entries: &[String]) -> VecDeque<Stop> {
    let selected: Vec<&Path> = entries.iter().map(|entry| snapshot_path(entry)).collect();
    let mut paths: Vec<&Path> = selected.iter().flat_map(|path| path.ancestors()).collect();
    paths.sort();
    paths.dedup();

    paths.into_iter().map(|path| Stop { path: path.to_owned(), is_selected: selected.contains(&path) }).collect()
}

fn gone(path: &Path) -> Error {
    Error::new(format!("{} was removed during the backup", path.display()))
}
