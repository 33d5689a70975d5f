//! The strategy of Endpoints.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct EndpointsStrategy;

impl Strategy for EndpointsStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { is_created_by_update: true, ..KindFacts::DEFAULT };
}
