//! The strategy of IngressClasses.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts =
    KindFacts { generation: Generation::CountsSpec, immutable: &["spec.controller"], ..KindFacts::DEFAULT };
