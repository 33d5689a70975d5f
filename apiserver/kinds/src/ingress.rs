//! The strategy of Ingresses. The write chain has the rules that need the classes and the other Ingresses.

use crate::{Generation, KindFacts};

pub const FACTS: KindFacts = KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT };
