//! The files of the image records: `<data-dir>/images/<id>.json`, each with a checksummed second copy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_scrub::protected::ProtectedFile;

use crate::error::io_error;
use crate::{Digest, ImageError, ImageRecord};

/// Only the owner can read it, because records contain hashes of credentials.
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
        let json = match file.read() {
            Err(error) if minipod_scrub::is_damage(&error) => continue,
            read => read.map_err(io_error("read", &path))?,
        };
        let Some(record) = parse(&json) else { continue };
        records.insert(record.id.clone(), Arc::new(record));
    }

    Ok(records)
}
