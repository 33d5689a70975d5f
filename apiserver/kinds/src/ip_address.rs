//! The strategy of IPAddresses.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { immutable: &["spec.parentRef"], ..KindProperties::DEFAULT };
