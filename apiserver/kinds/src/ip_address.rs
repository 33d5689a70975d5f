//! The strategy of IPAddresses.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { immutable: &["spec.parentRef"], ..KindFacts::DEFAULT };
