//! The write rules (strategy) for Endpoints.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { is_created_by_update: true, ..KindProperties::DEFAULT };
