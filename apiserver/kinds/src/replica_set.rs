//! The strategy of ReplicaSets.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct ReplicaSetStrategy;

impl Strategy for ReplicaSetStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, immutable: &["spec.selector"], ..KindFacts::DEFAULT };
}
