//! The strategy of Leases.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct LeaseStrategy;

impl Strategy for LeaseStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        is_created_by_update: true,
        put_needs_version: true,
        has_field_owners: false,
        has_rules_in_schema: true,
        ..KindFacts::DEFAULT
    };
}
