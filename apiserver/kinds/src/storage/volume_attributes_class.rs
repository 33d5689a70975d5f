//! The write rules (strategy) for VolumeAttributesClasses.

use super::{CheckedStrategy, drivers};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties::DEFAULT,
    validator: drivers::attributes_class,
    immutable: &["driverName", "parameters"],
};
