//! The storage location (directory or S3 bucket) of a BackupDestination, and whether this cluster writes to it.

use minipod_proto::data_kinds::{BackupDestination, DestinationSpec};

/// The destination annotation that records where backups were last written. An empty directory there is more likely an
/// unmounted disk than a new location.
pub const USED_LOCATION: &str = "minipod.dev/used-place";

/// Whether this cluster has written backups to the destination's current location.
pub fn is_used(destination: &BackupDestination) -> bool {
    destination.metadata.annotations.get(USED_LOCATION) == Some(&to_json(&destination.spec))
}

/// The directory or the bucket as JSON, without the other settings.
pub fn to_json(spec: &DestinationSpec) -> String {
    let location = DestinationSpec { directory: spec.directory.clone(), s3: spec.s3.clone(), ..Default::default() };
    serde_json::json!(location).to_string()
}
