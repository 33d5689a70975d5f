//! The strategy of PriorityLevelConfigurations.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, status_metadata: &[], ..KindFacts::DEFAULT };
