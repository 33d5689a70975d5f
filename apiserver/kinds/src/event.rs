//! The strategy of Events.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { is_created_by_update: true, has_field_owners: false, ..KindFacts::DEFAULT };
