//! The strategy of ReplicaSets.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, immutable: &["spec.selector"], ..KindFacts::DEFAULT };
