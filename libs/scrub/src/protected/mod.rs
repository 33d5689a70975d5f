//! Small files that have a checksummed second copy beside them. Damage to either one is repaired from the other.
//!
//! ```text
//! NAME             the file, in its own format, as every release reads it
//! NAME.copy        a line with a checksum, and the content
//! NAME.new         the content of an unfinished write
//! NAME.replaced    for a file that others may edit: the content that last lost against the other version
//! ```
//!
//! A file without a copy is from an earlier release, and gets one when it is first read. The process remembers each
//! file that it has read or written, so [`ProtectedFiles`] scrubs them all without a list of their names.
//!
//! | file | purpose |
//! |---|---|
//! | `copy.rs` | the format of the copy |
//! | `decide.rs` | tells damage from a deliberate change |
//! | `known.rs` | the files that this process uses, and their scrub target |
//! | `lock.rs` | keeps a repair and a write apart |

mod copy;
mod decide;
mod known;
mod lock;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::{fs, io};

use minipod_fs::ignore_absence;
use minipod_fs::replace::{Fsync, ReadableBy, replace, sync_parent};

use self::decide::{Decision, Found, Rules, Stored, decide};
pub use self::known::ProtectedFiles;
pub use self::lock::DirectoryLock;
use crate::area::Area;
use crate::pass::{Finding, Outcome};
use crate::reader::is_damage;

const COPY: &str = "copy";
const STAGED: &str = "new";
const TEMPORARY: &str = "tmp";
const REPLACED: &str = "replaced";

/// The path of a protected file, and how to treat it. Creating this value touches no file.
#[derive(Debug, Clone)]
pub struct ProtectedFile {
    path: PathBuf,
    area: Area,
    fsync: Fsync,
    rules: Rules,
    remedy: Option<String>,
}

impl ProtectedFile {
    /// A file that only its owner can read, and only this type writes. Any difference from its copy is damage.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let rules = Rules { is_valid: |content| !content.is_empty(), is_editable: false, is_deletable: false };
        Self { path: path.into(), area: Area::Records, fsync: Fsync::ContentAndName, rules, remedy: None }
    }

    /// Sets the check for content that no checksum covers. By default, all but empty content is valid.
    #[must_use]
    pub fn validated_by(mut self, is_valid: fn(&[u8]) -> bool) -> Self {
        self.rules.is_valid = is_valid;
        self
    }

    /// Lets administrators and their tools change the file. Valid new content replaces the copy, unless it is
    /// what damage would leave: the beginning of the copy, the copy with one different byte, or binary data for text.
    #[must_use]
    pub fn editable(mut self) -> Self {
        self.rules.is_editable = true;
        self
    }

    /// Treats a missing file as deleted on purpose.
    #[must_use]
    pub fn deletable(mut self) -> Self {
        self.rules.is_deletable = true;
        self
    }

    /// Sets the area in which the file is scrubbed. The default is [`Area::Records`].
    #[must_use]
    pub fn in_area(self, area: Area) -> Self {
        Self { area, ..self }
    }

    /// Sets the durability of writes. The default is [`Fsync::ContentAndName`]. After a power loss with
    /// [`Fsync::Nothing`], the content may be old, new or lost, and that is not reported as damage.
    #[must_use]
    pub fn with_fsync(self, fsync: Fsync) -> Self {
        Self { fsync, ..self }
    }

    /// Sets what a user can do if no version is intact, with a command in backticks. The default is to delete the file.
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// The path of the file itself.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The files that may exist beside the protected file `path`.
    #[must_use]
    pub fn companions(path: &Path) -> [PathBuf; 4] {
        [COPY, STAGED, TEMPORARY, REPLACED].map(|extension| path.with_added_extension(extension))
    }

    /// The protected files in a directory that holds nothing else, including those of which only the copy is left.
    /// Call it before anything writes there: it deletes what a crash has left of the first write of a file.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        let mut others = Vec::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some(COPY) => paths.push(path.with_extension("")),
                Some(STAGED | TEMPORARY | REPLACED) => others.push(path),
                _ => paths.push(path),
            }
        }

        paths.sort();
        paths.dedup();
        for leftover in others.iter().filter(|path| paths.binary_search(&path.with_extension("")).is_err()) {
            // It takes little space, and the disk may be read-only.
            let _ = fs::remove_file(leftover);
        }

        Ok(paths)
    }

    /// Returns the verified content, and repairs the file or its copy. It also does so on a read-only disk, where the
    /// repair fails. The next scrub reports the damage.
    ///
    /// # Errors
    /// `NotFound` if there is no such file. `InvalidData`, with the remedy in its message, if no version is intact.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        self.read_locked(&self.lock())
    }

    /// Like [`Self::read`], for a caller that holds the lock of the file's directory.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_locked(&self, _lock: &DirectoryLock) -> io::Result<Vec<u8>> {
        self.settle(&self.inspect(|path| fs::read(path), None)?)
    }

    /// The content of the copy, if its checksum is right. Changes nothing.
    #[must_use]
    pub fn read_copy(&self) -> Option<Vec<u8>> {
        copy::decode(&fs::read(self.beside(COPY)).ok()?).map(<[u8]>::to_vec)
    }

    /// Replaces the file and its copy. After a crash, a read returns the old or the new content.
    ///
    /// # Errors
    /// When a file cannot be written. The directory must exist.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        self.write_locked(content, &self.lock())
    }

    /// Like [`Self::write`], for a caller that holds the lock of the file's directory.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_locked(&self, content: &[u8], _lock: &DirectoryLock) -> io::Result<()> {
        // While the file and its copy differ, the staged file shows that this is no damage.
        let staged = self.beside(STAGED);
        let fsync = if self.fsync == Fsync::Nothing { Fsync::Nothing } else { Fsync::Content };
        self.replace(&staged, content, fsync)?;
        self.replace(&self.beside(COPY), &copy::encode(content), fsync)?;
        fs::rename(staged, &self.path)?;

        known::remember(self, Some(content), Vec::new());
        self.sync_names()
    }

    /// Deletes the file and its companions, if they exist.
    ///
    /// # Errors
    /// When one cannot be deleted.
    pub fn remove(&self) -> io::Result<()> {
        self.remove_locked(&self.lock())
    }

    /// Like [`Self::remove`], for a caller that holds the lock of the file's directory.
    ///
    /// # Errors
    /// As [`Self::remove`].
    pub fn remove_locked(&self, _lock: &DirectoryLock) -> io::Result<()> {
        self.remove_companions()?;
        ignore_absence(fs::remove_file(&self.path).and_then(|()| self.sync_names()))
    }

    /// Gives the file the name of `target`, which is in the same directory, in one step.
    ///
    /// # Errors
    /// When the file does not exist, or cannot be renamed.
    pub fn rename_to(&self, target: &ProtectedFile) -> io::Result<()> {
        let lock = self.lock();
        self.read_locked(&lock)?;
        self.remove_companions()?;
        target.remove_companions()?;

        fs::rename(&self.path, &target.path)?;
        target.sync_names()?;
        target.read_locked(&lock).map(drop)
    }

    /// The copy must go before the file, or it would bring the file back after a crash.
    fn remove_companions(&self) -> io::Result<()> {
        known::forget(&self.path);

        // On a read-only disk, even the removal of a missing file fails.
        let companions = Self::companions(&self.path);
        companions.iter().filter(|path| path.exists()).try_for_each(|path| ignore_absence(fs::remove_file(path)))
    }

    fn lock(&self) -> DirectoryLock {
        let dir = self.path.parent().unwrap_or(Path::new(""));
        if self.area == Area::Keys { DirectoryLock::across_processes(dir) } else { DirectoryLock::in_process(dir) }
    }

    fn beside(&self, extension: &str) -> PathBuf {
        self.path.with_added_extension(extension)
    }

    fn replace(&self, path: &Path, bytes: &[u8], fsync: Fsync) -> io::Result<()> {
        replace(path, &self.beside(TEMPORARY), bytes, ReadableBy::Owner, fsync)
    }

    fn sync_names(&self) -> io::Result<()> {
        if self.fsync == Fsync::ContentAndName { sync_parent(&self.path) } else { Ok(()) }
    }

    fn inspect(&self, read: impl Fn(&Path) -> io::Result<Vec<u8>>, memory: Option<Vec<u8>>) -> io::Result<Found> {
        let file = to_stored(read(&self.path))?;
        let copy = match read(&self.beside(COPY)) {
            // Another user has shared the file, but not its copy.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Stored::Missing,
            result => to_stored(result)?,
        };

        Ok(Found { file, copy, staged: fs::read(self.beside(STAGED)).ok(), memory })
    }

    /// Makes the file and its copy agree, and returns their content. The caller holds the lock.
    fn settle(&self, found: &Found) -> io::Result<Vec<u8>> {
        let mut findings = Vec::new();
        let content = match decide(self.rules, found) {
            Decision::Intact(content) => content,
            Decision::Absent => {
                known::forget(&self.path);
                return Err(io::ErrorKind::NotFound.into());
            }
            Decision::Deleted => {
                self.log_failure(self.remove_companions());
                return Err(io::ErrorKind::NotFound.into());
            }
            Decision::FinishWrite(content) => {
                self.log_failure(fs::rename(self.beside(STAGED), &self.path));
                content
            }
            Decision::Adopt { content, replaced } => {
                let adopted = self.keep_replaced(replaced).and_then(|()| self.write_copy(content));
                if adopted.is_err() {
                    // With the content in memory, the next scrub would report the loss of a copy that never existed.
                    self.log_failure(adopted);
                    known::remember(self, None, Vec::new());
                    return Ok(content.to_vec());
                }
                content
            }
            Decision::RepairCopy { content, damage } => {
                findings.push(finding(self.beside(COPY), damage, "the file beside it", self.write_copy(content)));
                content
            }
            Decision::RepairFile { content, damage, is_from_memory } => {
                let source = if is_from_memory { "memory" } else { "its second copy" };
                let mut repaired = self
                    .keep_replaced(found.file.bytes())
                    .and_then(|()| self.replace(&self.path, content, Fsync::ContentAndName));
                if is_from_memory {
                    repaired = repaired.and_then(|()| self.write_copy(content));
                }
                findings.push(finding(self.path.clone(), damage, source, repaired));
                content
            }
            Decision::Lost { damage } => return Err(self.report_loss(damage, found)),
        };

        if self.is_explained_by_power_loss(found) {
            findings.clear();
        }

        known::remember(self, Some(content), findings);
        Ok(content.to_vec())
    }

    /// A power loss can empty a file that was not flushed, which says nothing about the disk.
    fn is_explained_by_power_loss(&self, found: &Found) -> bool {
        self.fsync == Fsync::Nothing && found.memory.is_none() && (found.file.is_blank() || found.copy.is_blank())
    }

    fn write_copy(&self, content: &[u8]) -> io::Result<()> {
        self.replace(&self.beside(COPY), &copy::encode(content), self.fsync)
    }

    /// Saves content that is about to be overwritten, because an edit and damage can be mistaken for each other.
    fn keep_replaced(&self, content: Option<&[u8]>) -> io::Result<()> {
        match content {
            Some(content) if self.rules.is_editable && !content.is_empty() => {
                self.replace(&self.beside(REPLACED), content, self.fsync)
            }
            _ => Ok(()),
        }
    }

    fn report_loss(&self, damage: &str, found: &Found) -> io::Error {
        let remedy = self.remedy.clone().unwrap_or_else(|| {
            format!("delete it with `rm -f {} {}`", self.path.display(), self.beside(COPY).display())
        });
        let damage = format!("{damage}, and has no intact copy");
        let error = io::Error::new(io::ErrorKind::InvalidData, format!("the file {damage}; {remedy}"));

        if !self.is_explained_by_power_loss(found) {
            let finding = Finding { path: self.path.clone(), damage, outcome: Outcome::Unrepaired { remedy } };
            known::remember(self, known::content(&self.path).as_deref(), vec![finding]);
        }
        error
    }

    /// For steps that nothing depends on. The directory may be read-only on purpose.
    fn log_failure(&self, result: io::Result<()>) {
        if let Err(error) = result {
            tracing::debug!(path = %self.path.display(), %error, "the file and its second copy stay as they are");
        }
    }
}

fn to_stored(read: io::Result<Vec<u8>>) -> io::Result<Stored> {
    match read {
        Ok(bytes) => Ok(Stored::Bytes(bytes)),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(Stored::Missing),
            _ if is_damage(&error) => Ok(Stored::Unreadable),
            _ => Err(error),
        },
    }
}

fn finding(path: PathBuf, damage: &str, source: &str, repaired: io::Result<()>) -> Finding {
    let outcome = match repaired {
        Ok(()) => Outcome::Repaired { source: source.to_owned() },
        Err(error) => Outcome::Unrepaired {
            remedy: format!("the repair has failed ({error}); make its directory writable, and run `minictl scrub`"),
        },
    };

    Finding { path, damage: damage.to_owned(), outcome }
}
