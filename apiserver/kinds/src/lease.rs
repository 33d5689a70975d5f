//! The write rules (strategy) for Leases.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties {
    is_created_by_update: true,
    put_needs_version: true,
    has_field_owners: false,
    has_rules_in_schema: true,
    ..KindProperties::DEFAULT
};
