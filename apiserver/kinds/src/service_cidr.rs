//! The strategy of ServiceCIDRs.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { status_metadata: &[], ..KindFacts::DEFAULT };
