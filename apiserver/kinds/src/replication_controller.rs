//! The strategy of ReplicationControllers.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct ReplicationControllerStrategy;

impl Strategy for ReplicationControllerStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, orphans_by_default: true, ..KindFacts::DEFAULT };
}
