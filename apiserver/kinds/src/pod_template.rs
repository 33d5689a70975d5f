//! The strategy of PodTemplates.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct PodTemplateStrategy;

impl Strategy for PodTemplateStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, is_shown_when_gone: true, ..KindFacts::DEFAULT };
}
