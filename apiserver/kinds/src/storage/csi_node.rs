//! The strategy of CSINodes.

use super::{CheckedStrategy, drivers};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts { put_needs_version: true, is_shown_when_gone: true, ..KindFacts::DEFAULT },
    find: drivers::node,
    immutable: &[],
};
