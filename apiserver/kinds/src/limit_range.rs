//! The strategy of LimitRanges.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct LimitRangeStrategy;

impl Strategy for LimitRangeStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { is_created_by_update: true, ..KindFacts::DEFAULT };
}
