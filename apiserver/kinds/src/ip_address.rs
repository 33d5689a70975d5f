//! The strategy of IPAddresses.

use crate::{KindFacts, ObjectDraft, strategy::Strategy};

pub struct IpAddressStrategy;

impl Strategy for IpAddressStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts { immutable: &["spec.parentRef"], ..KindFacts::DEFAULT };
}
