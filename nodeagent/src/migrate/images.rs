//! Completes the image records of the first agents, which had neither digests nor permissions by repository.

use minipod_fs::{FileError, file_error};
use minipod_scrub::protected::ProtectedFile;

use super::{Change, records_in};
use crate::image::{ImageRecord, Reference};
use crate::paths::Paths;

pub(super) fn complete_records(paths: &Paths) -> Result<Vec<Change>, FileError> {
    let mut changes = Vec::new();
    for path in records_in(&paths.images())? {
        let file = ProtectedFile::new(&path).validated_by(|json| parse(json).is_some()).editable();
        let json = match file.read() {
            // The image store reports it.
            Err(error) if minipod_scrub::is_damage(&error) => continue,
            read => read.map_err(file_error("read", &path))?,
        };
        let Some(record) = parse(&json) else { continue };

        let completed = complete(record.clone());
        if completed != record {
            let json = serde_json::to_vec(&completed).expect("the maps of a record have string keys");
            changes.push(Change::Write(file, json));
        }
    }

    Ok(changes)
}

fn parse(json: &[u8]) -> Option<ImageRecord> {
    serde_json::from_slice(json).ok()
}

/// A single manifest digest has counted for all repositories, and an image without permissions was for all pods.
fn complete(mut record: ImageRecord) -> ImageRecord {
    let lacks_digests = record.digests.is_empty();
    let lacks_permissions = record.access.is_empty();

    for name in record.names.iter().filter_map(|name| Reference::parse(name).ok()) {
        if lacks_permissions {
            record.access.grant(&record.id, &name.repository, None);
        }
        if lacks_digests && let Some(manifest) = &record.manifest_digest {
            record.digests.entry(name.repository).or_default().insert(manifest.clone());
        }
    }

    record
}
