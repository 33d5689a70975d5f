//! Lists and deletes what restores of single paths have replaced inside a PVC's own directory. Host paths are never
//! passed here. [`crate::volumes::trash`] counts the time.

use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use minipod_fs::{FileError, file_error};
use minipod_proto::host_paths::RESTORE_DIRECTORY;

use super::exchange::REPLACED_PREFIX;
use super::{EXCHANGING, JournalName, Stage, files, journals_and_epoch};

/// The name of content that is being deleted. An undo must never find half of it.
const EXPIRED: &str = "expired";

/// The directory of a PVC with a standby copy is a link.
fn restore_directory(claim_dir: &Path) -> Result<PathBuf, FileError> {
    Ok(claim_dir.canonicalize().map_err(file_error("find", claim_dir))?.join(RESTORE_DIRECTORY))
}

/// The names of the directories with replaced content.
pub(crate) fn list(claim_dir: &Path) -> Result<Vec<String>, FileError> {
    let names = files::names(&restore_directory(claim_dir)?)?;
    let names = names.into_iter().filter_map(|name| name.into_string().ok());

    Ok(names.filter(|name| name == EXPIRED || name.strip_prefix(REPLACED_PREFIX).is_some_and(is_id)).collect())
}

/// Whether this has the form of a [`super::new_id`]. A directory that the user has renamed stays.
fn is_id(text: &str) -> bool {
    const FORM: &str = "00000000T000000Z-00000000";
    let fits = |(found, wanted): (char, char)| found == wanted || (wanted == '0' && found.is_ascii_hexdigit());

    text.len() == FORM.len() && text.chars().zip(FORM.chars()).all(fits)
}

/// Deletes one of these directories, unless an exchange is under way, which may need it.
pub(crate) fn delete(claim_dir: &Path, name: &str) -> Result<(), FileError> {
    let directory = restore_directory(claim_dir)?;
    let expired = directory.join(EXPIRED);
    files::remove_tree(&expired)?;

    let (journals, epoch) = journals_and_epoch(claim_dir);
    let guard = EXCHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let is_settled = journals.read(JournalName::Epoch(epoch))?.is_none_or(|journal| journal.stage == Stage::Done);
    if is_settled && name != EXPIRED {
        files::rename(&directory.join(name), &expired)?;
    }
    drop(guard);

    files::remove_tree(&expired)
}
