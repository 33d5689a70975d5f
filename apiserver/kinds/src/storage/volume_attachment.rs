//! The strategy of VolumeAttachments.

use super::{CheckedStrategy, drivers};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts {
        status_metadata: &[],
        record_annotations: &["minipod.dev/volume-handle"],
        put_needs_version: true,
        is_shown_when_gone: true,
        ..KindFacts::DEFAULT
    },
    find: drivers::attachment,
    immutable: &["spec"],
};
