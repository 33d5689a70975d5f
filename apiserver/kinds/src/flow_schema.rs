//! The strategy of FlowSchemas.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, status_metadata: &[], ..KindFacts::DEFAULT };
