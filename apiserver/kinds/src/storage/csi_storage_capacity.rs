//! The strategy of CSIStorageCapacities.

use super::{CheckedStrategy, drivers};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts { put_needs_version: true, ..KindFacts::DEFAULT },
    find: drivers::capacity,
    immutable: &["nodeTopology", "storageClassName"],
};
