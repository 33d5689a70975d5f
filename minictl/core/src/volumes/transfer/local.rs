//! Reads or writes a tree on this machine, for an import or export. All calls block.

use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use minipod_proto::v1::{VolumeTransferResult, VolumeTransferStart};
use minipod_tree_copy::{Destination, Ending, Filter, Incoming, Memory, OpenDirectory, Outgoing, Totals};
use tempfile::TempDir;

use super::end::{ByteCounts, LocalOutcome};
use crate::error::CliError;

/// The time limit for measuring a tree. If it runs out, the progress shows no total.
const MEASURE_LIMIT: Duration = Duration::from_secs(2);

pub struct LocalSource {
    /// An absolute directory without symbolic links.
    root: PathBuf,
    /// The only entry of `root` to send.
    file_name: Option<String>,
    ending: Ending,
    /// Identifies the PVC and the path in it.
    target: String,
}

pub struct LocalTarget {
    /// An absolute path without symbolic links. It need not exist.
    path: PathBuf,
    replaces: bool,
}

impl LocalSource {
    /// The source of an import, which is never complete if it is live.
    pub fn import(path: &Path, start: &VolumeTransferStart) -> Result<LocalSource, CliError> {
        let ending = if start.is_live { Ending::Incomplete } else { Ending::CompleteIfUnchanged };
        LocalSource::directory(path, ending, start)
    }

    fn directory(path: &Path, ending: Ending, start: &VolumeTransferStart) -> Result<LocalSource, CliError> {
        let root = path.canonicalize().map_err(CliError::file("read", path))?;
        std::fs::read_dir(&root).map_err(CliError::file("read the directory", path))?;

        Ok(LocalSource { root, file_name: None, ending, target: target_of(start) })
    }

    /// A directory or a single file.
    pub fn entry(path: &Path, start: &VolumeTransferStart) -> Result<LocalSource, CliError> {
        let real = path.canonicalize().map_err(CliError::file("read", path))?;
        if real.is_dir() {
            return LocalSource::directory(path, Ending::Complete, start);
        }

        let (parent, name) = parent_and_name(&real)?;
        let name =
            name.to_str().ok_or_else(|| CliError::usage(format!("{real:?} is not in UTF-8"), "rename the file"))?;
        let file_name = Some(name.to_owned());
        Ok(LocalSource { root: parent.to_owned(), file_name, ending: Ending::Complete, target: target_of(start) })
    }

    pub fn file_name(&self) -> Option<&str> {
        self.file_name.as_deref()
    }

    /// The same path is another source on another machine, or if it now names another or an empty directory, such as
    /// the mount point of a missing disk.
    pub fn origin(&self) -> String {
        let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let identity = self.root.metadata().ok().map(|metadata| (metadata.ino(), metadata.created().ok()));
        let (inode, created) = identity.unwrap_or_default();
        let created_ns = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_nanos();
        let is_empty = std::fs::read_dir(&self.root).is_ok_and(|mut entries| entries.next().is_none());

        format!("{} {inode} {created_ns} {is_empty} {}", machine.trim(), self.root.display())
    }

    pub fn send(
        &self,
        is_privileged: bool,
        input: impl Read,
        output: impl Write,
        counts: &ByteCounts,
    ) -> Result<LocalOutcome, CliError> {
        let root = &self.root;
        if self.file_name.is_none()
            && let Ok(usage) = minipod_tree_copy::measure(root, MEASURE_LIMIT)
            && usage.is_complete
        {
            counts.total.store(usage.bytes, Ordering::Relaxed);
        }

        let filter = Filter {
            only_name: self.file_name.clone().map(String::into_bytes),
            removes_privileges: !is_privileged,
            removes_markers: true,
            owner: None,
        };
        let key = format!("send {} {is_privileged} {}", self.target, root.display());
        let (memory, _temporary) = open_memory(&key, root)?;

        let tree = Outgoing { root, memory: &memory, filter: &filter, ending: self.ending };
        let mut count = |totals: &Totals| counts.done.store(totals.bytes, Ordering::Relaxed);
        let sent = minipod_tree_copy::send_tree(&tree, input, output, &mut count);
        let Totals { files, bytes, sent_bytes, reduced_files, .. } =
            sent.map_err(|error| copy_failed(root, &error))?.totals;
        Ok(LocalOutcome::Sent(VolumeTransferResult { files, bytes, sent_bytes, reduced_files, ..Default::default() }))
    }
}

fn target_of(start: &VolumeTransferStart) -> String {
    format!("{}/{}/{}", start.namespace, start.claim, start.sub_path)
}

impl LocalTarget {
    pub fn new(path: &Path, replaces: bool) -> Result<LocalTarget, CliError> {
        if let Ok(path) = path.canonicalize() {
            return Ok(LocalTarget { path, replaces });
        }

        let absolute = std::path::absolute(path).map_err(CliError::file("find", path))?;
        let (parent, name) = parent_and_name(&absolute)?;
        let parent = parent.canonicalize().map_err(CliError::file("open the directory", parent))?;
        Ok(LocalTarget { path: parent.join(name), replaces })
    }

    pub fn receive(&self, origin: &str, input: impl Read, output: impl Write) -> Result<LocalOutcome, CliError> {
        let path = &self.path;
        let (parent, name) = parent_and_name(path)?;
        let failed = |error| copy_failed(parent, &error);
        let (memory, _temporary) = open_memory(&format!("receive {}", path.display()), path)?;

        let parent = OpenDirectory::below(parent, Path::new("")).map_err(failed)?;
        let begun = Destination::begin(parent, name, (&memory, origin), self.replaces).map_err(failed)?;
        let Some(destination) = begun else {
            let hint = "name an empty directory, or pass --replace to rename this one";
            return Err(CliError::failed(format!("{} has other data", path.display()), hint));
        };

        let is_privileged = rustix::process::geteuid().is_root();
        let tree = Incoming { root: &destination.root(), memory: &memory, origin, is_privileged };
        let is_complete = minipod_tree_copy::receive_tree(&tree, input, output).map_err(failed)?;

        let aside = if is_complete { destination.commit().map_err(failed)? } else { None };
        Ok(LocalOutcome::Received { is_complete, aside: aside.map(|name| path.with_file_name(name)) })
    }
}

fn parent_and_name(path: &Path) -> Result<(&Path, &std::ffi::OsStr), CliError> {
    let unnamed = || CliError::usage(format!("cannot export to {}", path.display()), "name a directory inside it");
    path.parent().zip(path.file_name()).ok_or_else(unnamed)
}

/// The memory is in `~/.cache/minipod/transfers`. If that is unusable or inside `tree`, it is in a temporary directory,
/// and the next copy reads everything again.
fn open_memory(key: &str, tree: &Path) -> Result<(Memory, Option<TempDir>), CliError> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    if let Some(directory) = cache.map(|cache| cache.join("minipod/transfers"))
        && !directory.starts_with(tree)
        && let Ok(memory) = Memory::open(&directory, key)
        && tempfile::tempfile_in(&directory).is_ok()
    {
        return Ok((memory, None));
    }

    let temporary = tempfile::tempdir().map_err(CliError::file("create a directory in", std::env::temp_dir()))?;
    let memory = Memory::open(temporary.path(), key).map_err(|error| copy_failed(temporary.path(), &error))?;
    Ok((memory, Some(temporary)))
}

fn copy_failed(directory: &Path, error: &minipod_tree_copy::Error) -> CliError {
    let message = format!("{}: {}", directory.display(), error.text());
    if error.is_denied() {
        return CliError::failed(message, "run the command as a user with access to all these files, such as root");
    }
    CliError::failed(message, "when the cause is gone, the same command continues the copy")
}
