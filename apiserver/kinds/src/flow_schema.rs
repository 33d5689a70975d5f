//! The strategy of FlowSchemas.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct FlowSchemaStrategy;

impl Strategy for FlowSchemaStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, status_metadata: &[], ..KindFacts::DEFAULT };
}
