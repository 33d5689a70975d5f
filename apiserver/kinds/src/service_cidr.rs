//! The write rules (strategy) for ServiceCIDRs.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { status_metadata: &[], ..KindProperties::DEFAULT };
