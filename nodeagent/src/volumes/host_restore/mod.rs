//! Puts restored content at the host paths that a PVC stands for.
//!
//! A restore stages its content beside the paths, and records a [`Journal`] for the PVC's next *epoch* (the generation
//! number of its directory). The paths stay as they are until the API server has committed that epoch. From then on the
//! exchange only runs forward: each use of the epoch first calls [`finish`], so no pod or backup sees half of it.
//!
//! ```text
//! claims/.host-restores/UID/EPOCH.json        the journal. It is outside the PVC's directory, which pods can write
//! BASE/.minipod-restore/incoming-ID/ENTRY     the staged content
//! BASE/.minipod-restore/replaced-ID/ENTRY     what it has replaced. Beside host paths, only the user deletes this
//! ```
//!
//! A restore of one path, also in a PVC's own directory, records its journal for the present epoch instead.
//!
//! Renames cannot cross file systems, so an entry's *base* is the root or the mount point above the entry.

pub(crate) mod arrival;
mod exchange;
pub(crate) mod expiry;
mod files;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use minipod_fs::replace::sync_parent;
use minipod_fs::{FileError, file_error};
use minipod_proto::v1::Time;
use minipod_proto::volume_data::split_copy_id;
use minipod_scrub::protected::ProtectedFile;

pub(crate) use self::exchange::{Journal, Stage};
pub(crate) use self::files::exists;

const PARTIAL: &str = "partial.json";

/// Serializes exchanges, because several pods and the API server may ask for the same one.
static EXCHANGING: Mutex<()> = Mutex::new(());

/// The journals of one PVC.
#[derive(Debug)]
pub(crate) struct Journals {
    directory: PathBuf,
}

/// Identifies one of a PVC's journals.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JournalName {
    /// That of the restore which is still staging. It only serves to clean up.
    Partial,
    Epoch(u64),
}

impl Journals {
    /// The caller has validated `uid`.
    pub fn of(claims: &Path, uid: &str) -> Journals {
        Journals { directory: claims.join(".host-restores").join(uid) }
    }

    /// Whether this node has restored host paths of the PVC.
    pub fn exist(&self) -> bool {
        self.directory.is_dir()
    }

    fn path(&self, name: JournalName) -> PathBuf {
        match name {
            JournalName::Partial => self.directory.join(PARTIAL),
            JournalName::Epoch(epoch) => self.directory.join(format!("{epoch}.json")),
        }
    }

    pub fn read(&self, name: JournalName) -> Result<Option<Journal>, FileError> {
        read_journal(&self.path(name))
    }

    pub fn write(&self, name: JournalName, journal: &Journal) -> Result<(), FileError> {
        let path = self.path(name);
        self.write_durably(&path, journal).map_err(file_error("write", &path))
    }

    fn write_durably(&self, path: &Path, journal: &Journal) -> io::Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        self.directory.ancestors().take(2).try_for_each(sync_parent)?;

        protected(path).write(&serde_json::to_vec(journal)?)
    }

    /// Records the undo of an exchange, unless the replaced content has expired since the undo was planned.
    pub fn write_undo(&self, epoch: u64, undo: &Journal) -> Result<(), FileError> {
        let _guard = EXCHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        undo.check_incoming()?;

        self.write(JournalName::Epoch(epoch), undo)
    }

    /// Turns the partial journal into that of `epoch`.
    pub fn seal(&self, epoch: u64) -> Result<(), FileError> {
        let path = self.path(JournalName::Epoch(epoch));
        protected(&self.path(JournalName::Partial)).rename_to(&protected(&path)).map_err(file_error("write", &path))
    }

    /// Completes the exchange of an epoch that the PVC refers to. Returns its journal, if it has one.
    pub fn finish(&self, epoch: u64) -> Result<Option<Journal>, FileError> {
        let name = JournalName::Epoch(epoch);
        match self.read(name)? {
            Some(journal) if journal.stage != Stage::Done => {}
            None => return self.finish_carrier(epoch).map(|()| None),
            settled => return Ok(settled),
        }

        let _guard = EXCHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(mut journal) = self.read(name)? else { return Ok(None) };
        while journal.stage != Stage::Done {
            journal.advance()?;
            self.write(name, &journal)?;
        }

        journal.remove_empty_directories();
        Ok(Some(journal))
    }

    /// Completes the exchange of a move that lists this PVC among its [companions](Journal::companions). All PVCs of a
    /// move get the same epoch in one transaction.
    fn finish_carrier(&self, epoch: u64) -> Result<(), FileError> {
        let Some((all, uid)) = self.directory.parent().zip(self.directory.file_name()) else { return Ok(()) };

        for entry in std::fs::read_dir(all).into_iter().flatten().flatten() {
            let other = Journals { directory: entry.path() };
            // The damaged journal of another app must not stop this one.
            let Ok(Some(journal)) = other.read(JournalName::Epoch(epoch)) else { continue };
            if journal.companions.iter().any(|companion| uid == companion.as_str()) {
                other.finish(epoch)?;
            }
        }

        Ok(())
    }

    /// Deletes a journal, and the content that it has staged in vain.
    pub fn discard(&self, name: JournalName) {
        discard_journal(&self.path(name));
    }

    /// As [`Journals::discard`], for all journals of a deleted PVC.
    pub fn discard_all(&self) {
        for path in ProtectedFile::list(&self.directory).unwrap_or_default() {
            discard_journal(&path);
        }

        // Most PVCs have no such directory.
        let _ = std::fs::remove_dir(&self.directory);
    }
}

/// Completes a pending restore of the PVC with this directory. A pod must not start before.
pub(super) fn finish(claim_dir: &Path) -> Result<(), FileError> {
    let (journals, epoch) = journals_and_epoch(claim_dir);
    journals.finish(epoch).map(drop)
}

fn journals_and_epoch(claim_dir: &Path) -> (Journals, u64) {
    let name = claim_dir.file_name().unwrap_or_default().to_string_lossy();
    let (uid, epoch) = split_copy_id(name.rsplit('_').next().unwrap_or_default());

    (Journals::of(claim_dir.parent().unwrap_or(claim_dir), uid), epoch)
}

/// A unique name for the directories of one restore, which begins with the time.
pub(crate) fn new_id() -> String {
    let now = Time::from(minipod_clock::now());
    let seconds = now.to_string().replace(['-', ':'], "");
    format!("{seconds}-{:08x}", now.nanos)
}

fn protected(path: &Path) -> ProtectedFile {
    let remedy = format!("run `rm {}*`, and repeat the restore of the volume", path.display());
    let is_valid = |bytes: &[u8]| serde_json::from_slice::<Journal>(bytes).is_ok();
    let file = ProtectedFile::new(path).validated_by(is_valid).editable().with_remedy(remedy);

    // An earlier release seals a journal without its copy. If that came back, its staged content would be deleted.
    if path.ends_with(PARTIAL) { file.deletable() } else { file }
}

fn read_journal(path: &Path) -> Result<Option<Journal>, FileError> {
    match protected(path).read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        json => json.and_then(|json| Ok(Some(serde_json::from_slice(&json)?))).map_err(file_error("read", path)),
    }
}

/// A failure only wastes space, so it must not block the deletion of a copy.
fn discard_journal(path: &Path) {
    let emptied = read_journal(path).and_then(|journal| journal.iter().try_for_each(Journal::delete_staged));
    if let Err(error) = emptied.and(protected(path).remove().map_err(file_error("remove", path))) {
        tracing::warn!(error = crate::report::chain(&error), "the staged content of a restore stays");
    }
}
