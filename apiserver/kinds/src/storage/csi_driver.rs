//! The write rules (strategy) for CSIDrivers.

use super::{CheckedStrategy, drivers};
use crate::{Generation, KindProperties};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties {
        generation: Generation::CountsSpec,
        put_needs_version: true,
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    },
    validator: drivers::driver,
    immutable: &["spec.attachRequired", "spec.volumeLifecycleModes"],
};
