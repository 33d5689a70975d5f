//! The strategy of APIServices.

use crate::KindFacts;

pub const FACTS: KindFacts = KindFacts { status_metadata: &[], put_needs_version: true, ..KindFacts::DEFAULT };
