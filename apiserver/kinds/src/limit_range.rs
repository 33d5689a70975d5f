//! The strategy of LimitRanges.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { is_created_by_update: true, ..KindFacts::DEFAULT };
