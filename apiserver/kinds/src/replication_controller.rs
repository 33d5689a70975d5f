//! The strategy of ReplicationControllers.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, orphans_by_default: true, ..KindFacts::DEFAULT };
