//! The write rules (strategy) for Events.

use crate::KindProperties;

pub const PROPERTIES: KindProperties =
    KindProperties { is_created_by_update: true, has_field_owners: false, ..KindProperties::DEFAULT };
