//! The write rules (strategy) for VolumeAttachments.

use super::{CheckedStrategy, drivers};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties {
        status_metadata: &[],
        server_annotations: &["minipod.dev/volume-handle"],
        put_needs_version: true,
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    },
    validator: drivers::attachment,
    immutable: &["spec"],
};
