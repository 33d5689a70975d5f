//! The strategy of APIServices.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct ApiServiceStrategy;

impl Strategy for ApiServiceStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { status_metadata: &[], put_needs_version: true, ..KindFacts::DEFAULT };
}
