//! The place of a destination, and whether this cluster writes there.

use minipod_proto::data_kinds::{BackupDestination, DestinationSpec};

/// The annotation of a destination with the last spec at which backups were made. An empty directory there is more
/// likely a disk that is not mounted than a new place.
pub const USED_LOCATION: &str = "minipod.dev/used-place";

/// Whether this cluster has made backups at the destination's present place.
pub fn is_used(destination: &BackupDestination) -> bool {
    destination.metadata.annotations.get(USED_LOCATION) == Some(&to_json(&destination.spec))
}

/// The directory or the bucket as JSON, without the other settings.
pub fn to_json(spec: &DestinationSpec) -> String {
    let location = DestinationSpec { directory: spec.directory.clone(), s3: spec.s3.clone(), ..Default::default() };
    serde_json::json!(location).to_string()
}

/// The place of a destination in one word. Two destinations with the same address share their locks.
pub fn address(spec: &DestinationSpec) -> String {
    let parts = match (&spec.directory, &spec.s3) {
        (Some(directory), _) => vec![&directory.node, &directory.path],
        (None, s3) => s3.iter().flat_map(|s3| [&s3.endpoint, &s3.bucket, &s3.prefix]).collect(),
    };
    Vec::from_iter(parts.into_iter().map(|part| part.trim_matches('/'))).join("/")
}
