//! The strategy of ControllerRevisions.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { immutable: &["data"], ..KindFacts::DEFAULT };
