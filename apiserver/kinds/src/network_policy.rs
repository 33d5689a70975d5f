//! The strategy of NetworkPolicies.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct NetworkPolicyStrategy;

impl Strategy for NetworkPolicyStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT };
}
