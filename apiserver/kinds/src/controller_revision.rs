//! The strategy of ControllerRevisions.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct ControllerRevisionStrategy;

impl Strategy for ControllerRevisionStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { immutable: &["data"], ..KindFacts::DEFAULT };
}
