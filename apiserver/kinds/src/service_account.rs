//! The strategy of ServiceAccounts.

use crate::{KindFacts, ObjectDraft, Subresource, strategy::Strategy};

pub struct ServiceAccountStrategy;

impl Strategy for ServiceAccountStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { subresources: &[Subresource::Action("token")], is_shown_when_gone: true, ..KindFacts::DEFAULT };
}
