//! The write rules (strategy) for ResourceQuotas.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { returns_deleted_object: true, ..KindProperties::DEFAULT };
