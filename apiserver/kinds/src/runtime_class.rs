//! The strategy of RuntimeClasses.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct RuntimeClassStrategy;

impl Strategy for RuntimeClassStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        immutable: &["handler"],
        is_created_by_update: true,
        put_needs_version: true,
        ..KindFacts::DEFAULT
    };
}
