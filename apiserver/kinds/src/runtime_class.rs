//! The strategy of RuntimeClasses.

use crate::KindFacts;

pub const FACTS: KindFacts =
    KindFacts { immutable: &["handler"], is_created_by_update: true, put_needs_version: true, ..KindFacts::DEFAULT };
