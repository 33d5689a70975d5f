//! The strategy of Ingresses. The write chain has the rules that need the classes and the other Ingresses.

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct IngressStrategy;

impl Strategy for IngressStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT };
}
