//! The strategy of DaemonSets.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct DaemonSetStrategy;

impl Strategy for DaemonSetStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, immutable: &["spec.selector"], ..KindFacts::DEFAULT };
}
