//! The strategy of ComponentStatuses. The server computes them, and stores none.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct ComponentStatusStrategy;

impl Strategy for ComponentStatusStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { verbs: "get list", ..KindFacts::DEFAULT };
}
