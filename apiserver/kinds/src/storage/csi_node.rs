//! The write rules (strategy) for CSINodes.

use super::{CheckedStrategy, drivers};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties { put_needs_version: true, returns_deleted_object: true, ..KindProperties::DEFAULT },
    validator: drivers::node,
    immutable: &[],
};
