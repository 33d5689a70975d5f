//! The write rules (strategy) for CSIStorageCapacities.

use super::{CheckedStrategy, drivers};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties { put_needs_version: true, ..KindProperties::DEFAULT },
    validator: drivers::capacity,
    immutable: &["nodeTopology", "storageClassName"],
};
