//! The sender of `minictl cp`: turns files into a stream of *frames*. Each file, directory or link is one `Entry`
//! frame. `Data` frames with a file's content follow its entry. `Left` reports a file that was left out.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use minipod_proto::v1::copy_entry::Kind;
use minipod_proto::v1::copy_frame::Frame;
use minipod_proto::v1::{CopyEntry, CopyLeft};
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, readlinkat};
use nix::libc::{dev_t, ino_t};
use nix::sys::stat::{FileStat, SFlag, fstat, fstatat};

use crate::lookup::{Lookup, PathRoot, is_pseudo, kind};
use crate::path::join;
use crate::{MAX_DATA_BYTES, MAX_DIRECTORIES, TransferError};

/// Maximum number of files with several hard links that the sender remembers. Beyond this limit, it sends each hard
/// link of an additional file as a separate file.
const MAX_LINKED: usize = 100_000;

/// Sends a file, or a directory with everything below it, and then a `Complete` frame. `emit` is called with each
/// frame, and returns `false` when the receiver has disconnected.
///
/// For a file that cannot be read, and for a pipe, socket or device, it sends a [`CopyLeft`] instead.
///
/// # Errors
/// When `path` cannot be opened, is on a pseudo file system, or is neither a file nor a directory. Also when the tree
/// has too many directories, reading fails in the middle of a file, or the receiver has disconnected.
pub fn pack(base: &PathRoot, path: &[u8], emit: &mut dyn FnMut(Frame) -> bool) -> Result<(), TransferError> {
    let failed = |error| TransferError::io("open", path, error);
    let lookup = base.lookup().map_err(failed)?;
    let found = lookup.find(path).map_err(failed)?;
    if let Some(handle) = &found.handle {
        refuse_pseudo(handle, path)?;
    }

    let kind = kind(&found.stat);
    if kind != SFlag::S_IFREG && kind != SFlag::S_IFDIR {
        return Err(TransferError::UnsupportedFileType { path: String::from_utf8_lossy(path).into_owned() });
    }
    let top = lookup.open_for_reading(path, &found).map_err(failed)?;
    refuse_pseudo(&top, path)?;

    let mut packer = Packer { lookup, emit, linked: HashMap::new(), buffer: vec![0; MAX_DATA_BYTES] };
    if kind == SFlag::S_IFDIR {
        packer.send_tree(top.as_fd())?;
    } else {
        packer.send_entry(b"", &found.stat, Kind::File, Vec::new())?;
        packer.send_content(b"", top)?;
    }
    packer.send(Frame::Complete(true))
}

fn refuse_pseudo(file: &OwnedFd, path: &[u8]) -> Result<(), TransferError> {
    if is_pseudo(file).map_err(|error| TransferError::io("look at", path, error))? {
        return Err(TransferError::PseudoFileSystem { path: String::from_utf8_lossy(path).into_owned() });
    }
    Ok(())
}

struct Packer<'a> {
    lookup: Box<dyn Lookup>,
    emit: &'a mut dyn FnMut(Frame) -> bool,
    /// Maps the device and inode of each file with several hard links to the first path that was sent for it.
    linked: HashMap<(dev_t, ino_t), Vec<u8>>,
    buffer: Vec<u8>,
}

impl Packer<'_> {
    fn send(&mut self, frame: Frame) -> Result<(), TransferError> {
        if (self.emit)(frame) { Ok(()) } else { Err(TransferError::Disconnected) }
    }

    fn report_skipped(&mut self, path: &[u8], why: impl Into<String>) -> Result<(), TransferError> {
        self.send(Frame::Left(CopyLeft { path: path.to_vec().into(), why: why.into() }))
    }

    #[allow(clippy::useless_conversion, reason = "a mode has 16 bits on macOS")]
    fn send_entry(&mut self, path: &[u8], stat: &FileStat, kind: Kind, link: Vec<u8>) -> Result<(), TransferError> {
        self.send(Frame::Entry(CopyEntry {
            path: path.to_vec().into(),
            kind: kind.into(),
            mode: u32::from(stat.st_mode & 0o7777),
            uid: stat.st_uid,
            gid: stat.st_gid,
            mtime: stat.st_mtime,
            mtime_nanos: u32::try_from(stat.st_mtime_nsec).unwrap_or(0),
            link: link.into(),
        }))
    }

    fn send_tree(&mut self, top: BorrowedFd<'_>) -> Result<(), TransferError> {
        let mut pending_dirs = vec![Vec::new()];
        let mut count = 0;
        while let Some(path) = pending_dirs.pop() {
            count += 1;
            if count > MAX_DIRECTORIES || pending_dirs.len() > MAX_DIRECTORIES {
                return Err(TransferError::TooManyDirectories);
            }

            let opened = self.lookup.open_below(top, &path, OFlag::O_RDONLY | OFlag::O_DIRECTORY);
            match opened.map(|dir| (fstat(&dir), is_pseudo(&dir), dir)) {
                Ok((Ok(stat), Ok(false), dir)) => {
                    self.send_entry(&path, &stat, Kind::Directory, Vec::new())?;
                    self.send_children(&path, dir, &mut pending_dirs)?;
                }
                Ok((Ok(_), Ok(true), _)) => self.report_skipped(&path, "it lies on a file system of the kernel's")?,
                Ok((Err(errno), _, _)) => self.report_skipped(&path, errno.desc())?,
                Ok((_, Err(error), _)) | Err(error) => self.report_skipped(&path, error.to_string())?,
            }
        }

        Ok(())
    }

    fn send_children(
        &mut self,
        path: &[u8],
        dir: OwnedFd,
        pending_dirs: &mut Vec<Vec<u8>>,
    ) -> Result<(), TransferError> {
        let mut listing = match dir.try_clone().map_err(|_| Errno::EMFILE).and_then(Dir::from_fd) {
            Ok(listing) => listing,
            Err(errno) => return self.report_skipped(path, errno.desc()),
        };
        for found in listing.iter() {
            let name = match &found {
                Ok(found) => found.file_name().to_bytes(),
                Err(errno) => return self.report_skipped(path, errno.desc()),
            };
            if matches!(name, b"." | b"..") {
                continue;
            }

            let child_path = join(path, name);
            match fstatat(&dir, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
                Ok(stat) if kind(&stat) == SFlag::S_IFDIR => pending_dirs.push(child_path),
                Ok(stat) => self.send_leaf(dir.as_fd(), (name, &child_path), &stat)?,
                // The file was removed after the directory was listed.
                Err(Errno::ENOENT) => {}
                Err(errno) => self.report_skipped(&child_path, errno.desc())?,
            }
        }

        Ok(())
    }

    fn send_leaf(
        &mut self,
        dir: BorrowedFd<'_>,
        (name, path): (&[u8], &[u8]),
        stat: &FileStat,
    ) -> Result<(), TransferError> {
        match kind(stat) {
            SFlag::S_IFLNK => match readlinkat(dir, name) {
                Ok(text) => self.send_entry(path, stat, Kind::Symlink, text.into_encoded_bytes()),
                Err(errno) => self.report_skipped(path, errno.desc()),
            },
            SFlag::S_IFREG => {
                let opened = self.lookup.open_below(dir, name, OFlag::O_RDONLY | OFlag::O_NONBLOCK);
                match opened.and_then(|file| Ok((fstat(&file)?, is_pseudo(&file)?, file))) {
                    // Something else has replaced the file since `stat` was read.
                    Ok((opened_stat, _, _)) if kind(&opened_stat) != SFlag::S_IFREG => {
                        self.report_skipped(path, "it changes while it is copied")
                    }
                    Ok((_, true, _)) => self.report_skipped(path, "it lies on a file system of the kernel's"),
                    Ok((opened_stat, false, file)) => {
                        // Use the opened file's link count, because the name may refer to another file than when `stat`
                        // was read.
                        if opened_stat.st_nlink > 1 {
                            let id = (opened_stat.st_dev, opened_stat.st_ino);
                            if let Some(first) = self.linked.get(&id).cloned() {
                                return self.send_entry(path, &opened_stat, Kind::HardLink, first);
                            }
                            if self.linked.len() < MAX_LINKED {
                                self.linked.insert(id, path.to_vec());
                            }
                        }

                        self.send_entry(path, &opened_stat, Kind::File, Vec::new())?;
                        self.send_content(path, file)
                    }
                    Err(error) => self.report_skipped(path, error.to_string()),
                }
            }
            SFlag::S_IFIFO => self.report_skipped(path, "it is a pipe"),
            SFlag::S_IFSOCK => self.report_skipped(path, "it is a socket"),
            _ => self.report_skipped(path, "it is a device"),
        }
    }

    fn send_content(&mut self, path: &[u8], file: OwnedFd) -> Result<(), TransferError> {
        let mut file = File::from(file);
        loop {
            match file.read(&mut self.buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => {
                    let data = self.buffer.get(..count).unwrap_or_default().to_vec();
                    self.send(Frame::Data(data.into()))?;
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                // The receiver already has part of the file. The transfer fails, so that nobody mistakes the truncated
                // file for a complete one.
                Err(error) => return Err(TransferError::io("read", path, error)),
            }
        }
    }
}
