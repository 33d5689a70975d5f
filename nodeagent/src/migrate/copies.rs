//! Removes stale second copies. Agents up to 0.1.2 do not know the copies, so after a downgrade they have deleted
//! records without them. Such a copy would bring back the record of something that is gone.

use std::io;
use std::path::Path;

use minipod_fs::FileError;
use minipod_scrub::protected::ProtectedFile;

use super::{Change, records_in};
use crate::image::ImageRecord;
use crate::paths::Paths;

/// A removed image has lost layers too. If it has all of them, its record was lost, and the copy repairs that.
pub(super) fn of_removed_images(paths: &Paths) -> Result<Vec<Change>, FileError> {
    let mut changes = Vec::new();
    for file in lone_copies(&paths.images())? {
        let Some(record) = file.read_copy().and_then(|json| serde_json::from_slice::<ImageRecord>(&json).ok()) else {
            continue;
        };

        if record.layers.iter().any(|layer| is_absent(&paths.layers().join(layer.hex()))) {
            changes.push(Change::Remove(file));
        }
    }

    Ok(changes)
}

/// The name of a mount's record begins with the uid of its pod. The copy stays while that pod has a directory.
pub(super) fn of_ended_mounts(paths: &Paths) -> Result<Vec<Change>, FileError> {
    let mut changes = Vec::new();
    for file in lone_copies(&paths.mount_records())? {
        let name = file.path().file_name().unwrap_or_default().to_string_lossy();
        if name.split_once('_').is_some_and(|(pod_uid, _)| is_absent(&paths.pods_data().join(pod_uid))) {
            changes.push(Change::Remove(file));
        }
    }

    Ok(changes)
}

fn lone_copies(dir: &Path) -> Result<Vec<ProtectedFile>, FileError> {
    Ok(records_in(dir)?.into_iter().filter(|path| is_absent(path)).map(ProtectedFile::new).collect())
}

/// Any other error proves nothing.
fn is_absent(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
