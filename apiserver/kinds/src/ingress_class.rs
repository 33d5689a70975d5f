//! The strategy of IngressClasses.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct IngressClassStrategy;

impl Strategy for IngressClassStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, immutable: &["spec.controller"], ..KindFacts::DEFAULT };
}
