//! Puts a copy at a path that a user has named, so that the path never has a partial copy and no other data is lost.
//!
//! ```text
//! PARENT/NAME                         absent, empty, other data, or a complete copy
//! PARENT/.NAME.minipod-partial/tree   the copy while it is written; the next attempt continues it
//! PARENT/NAME.replaced-SECONDS        the other data that was at NAME
//! ```

use super::directory::{OpenDirectory, is_directory, provide_child, provide_private_child};
use super::handle;
use super::memory::{Content, Memory};
use super::target::{remove_all, split};
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, AtFlags, Mode, RenameFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::time::SystemTime;

const TREE: &[u8] = b"tree";

/// A directory that is being written.
#[derive(Debug)]
pub struct Destination {
    parent: OpenDirectory,
    name: Vec<u8>,
    work: OwnedFd,
    tree: OpenDirectory,
    replaces: bool,
}

impl Destination {
    /// Begins a copy to `name` in `parent`. An unchanged earlier copy from `origin` is moved away and becomes the
    /// basis. Returns `None` if the directory has other data, unless `replaces` is set.
    pub fn begin(
        parent: OpenDirectory,
        name: &OsStr,
        (memory, origin): (&Memory, &str),
        replaces: bool,
    ) -> Result<Option<Destination>, Error> {
        let name = name.as_bytes().to_vec();
        let content = match open_present(&parent.0, &name).at("copy to", &name)? {
            Some(present) => memory.examine(&present.path(), origin)?,
            None => Content::Empty,
        };
        if matches!(content, Content::Other | Content::Unfinished) && !replaces {
            return Ok(None);
        }

        let work_name = work_name(&name);
        let work = provide_private_child(&parent.0, &work_name).at("create", &work_name)?;
        if content == Content::Copied {
            remove_all(&work, TREE, 0).at("empty", &work_name)?;
            fs::renameat(&parent.0, &name[..], &work, TREE).at("move", &name)?;
        }

        let tree = OpenDirectory(provide_child(&work, TREE, Mode::RWXU).at("create a directory in", &work_name)?);
        Ok(Some(Destination { parent, name, work, tree, replaces }))
    }

    /// The directory to write to.
    pub fn root(&self) -> PathBuf {
        self.tree.path()
    }

    /// Gives the complete copy its name. Returns the new name of the data that it has replaced.
    pub fn commit(self) -> Result<Option<OsString>, Error> {
        let parent = &self.parent.0;
        let name = &self.name[..];
        let mut aside = None;

        // This replaces a directory only if it is empty.
        match fs::renameat(&self.work, TREE, parent, name) {
            Err(Errno::NOTEMPTY | Errno::EXIST) if self.replaces => {
                let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
                let new_name = [name, format!(".replaced-{seconds}").as_bytes()].concat();
                fs::renameat_with(parent, name, parent, &new_name[..], RenameFlags::NOREPLACE).at("set aside", name)?;
                fs::renameat(&self.work, TREE, parent, name).at("move the copy to", name)?;
                aside = Some(OsString::from_vec(new_name));
            }
            renamed => renamed.at("move the copy to", name)?,
        }

        let work_name = work_name(name);
        fs::unlinkat(parent, &work_name[..], AtFlags::REMOVEDIR).at("remove", &work_name)?;
        handle::sync_file_system(parent)?;
        Ok(aside)
    }
}

fn work_name(name: &[u8]) -> Vec<u8> {
    [b".", name, b".minipod-partial"].concat()
}

fn open_present(parent: &OwnedFd, name: &[u8]) -> io::Result<Option<OpenDirectory>> {
    if split(name)?.len() != 1 {
        return Err(invalid("it is not the name of a directory"));
    }

    let present = handle::open_child(parent, name).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => invalid("it is a mount point: name a directory inside it"),
        _ => error,
    })?;
    match present {
        Some(present) if !is_directory(&present)? => Err(invalid("it is a file or a symbolic link: name a directory")),
        present => Ok(present.map(OpenDirectory)),
    }
}
