//! The strategy of PriorityLevelConfigurations.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct PriorityLevelConfigurationStrategy;

impl Strategy for PriorityLevelConfigurationStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, status_metadata: &[], ..KindFacts::DEFAULT };
}
