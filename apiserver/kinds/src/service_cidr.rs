//! The strategy of ServiceCIDRs.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct ServiceCidrStrategy;

impl Strategy for ServiceCidrStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { status_metadata: &[], ..KindFacts::DEFAULT };
}
