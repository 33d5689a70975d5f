//! The strategy of VolumeAttributesClasses.

use super::{CheckedStrategy, drivers};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts::DEFAULT,
    find: drivers::attributes_class,
    immutable: &["driverName", "parameters"],
};
