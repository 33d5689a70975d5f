//! The strategy of PodTemplates.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, is_shown_when_gone: true, ..KindFacts::DEFAULT };
