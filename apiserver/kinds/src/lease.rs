//! The strategy of Leases.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts {
    is_created_by_update: true,
    put_needs_version: true,
    has_field_owners: false,
    has_rules_in_schema: true,
    ..KindFacts::DEFAULT
};
