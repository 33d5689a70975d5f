//! The write rules (strategy) for IPAddresses.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { immutable: &["spec.parentRef"], ..KindProperties::DEFAULT };
