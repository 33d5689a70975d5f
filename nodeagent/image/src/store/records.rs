//! The files of the image records: `<data-dir>/images/<id>.json`, each with a checksummed second copy.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_fs::ignore_disk_failure;
use minipod_scrub::protected::ProtectedFile;

use crate::error::io_error;
use crate::{Digest, ImageError, ImageRecord};

/// Only the owner can read it, because records contain hashes of credentials. Earlier releases rewrite it.
pub(super) fn record_file(path: PathBuf) -> ProtectedFile {
    let remedy = format!("delete it with `rm -f {}*`, and load or pull the image again", path.display());
    ProtectedFile::new(path).validated_by(|json| parse(json).is_some()).editable().with_remedy(remedy)
}

fn parse(json: &[u8]) -> Option<ImageRecord> {
    serde_json::from_slice(json).ok()
}

/// Reads the records, and repairs damaged ones. The scrubber reports those that are lost.
pub(super) fn read_records(dir: &Path) -> Result<BTreeMap<Digest, Arc<ImageRecord>>, ImageError> {
    let mut records = BTreeMap::new();
    for path in ProtectedFile::list(dir).map_err(io_error("list", dir))? {
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }

        let file = record_file(path.clone());
        if was_removed_without_its_copy(&file, &dir.with_file_name("layers")) {
            ignore_disk_failure(file.remove()).map_err(io_error("remove", &path))?;
            continue;
        }

        let json = match file.read() {
            Err(error) if minipod_scrub::is_damage(&error) => continue,
            read => read.map_err(io_error("read", &path))?,
        };
        let Some(mut record) = parse(&json) else { continue };

        if record.digests.is_empty()
            && let Some(manifest) = record.manifest_digest.clone()
        {
            // Older agents kept a single manifest digest for all repositories.
            record.record_digests(&[manifest]);
        }
        records.insert(record.id.clone(), Arc::new(record));
    }

    Ok(records)
}

/// After a downgrade, an agent removes an image's record and layers, and leaves the copy.
fn was_removed_without_its_copy(file: &ProtectedFile, layers_dir: &Path) -> bool {
    if !file.path().symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return false;
    }

    let record = file.read_copy().and_then(|json| parse(&json));
    record.is_none_or(|record| record.layers.iter().any(|layer| !layers_dir.join(layer.hex()).exists()))
}
