//! The strategy of NetworkPolicies.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts = KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT };
