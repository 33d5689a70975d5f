//! The strategy of ComponentStatuses. The server computes them, and stores none.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { verbs: "get list", ..KindFacts::DEFAULT };
