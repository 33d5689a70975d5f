//! The strategy of ResourceClaimTemplates.

use super::{CheckedStrategy, devices};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy =
    CheckedStrategy { facts: KindFacts::DEFAULT, find: devices::template, immutable: &["spec"] };
