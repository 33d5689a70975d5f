//! The strategy of ResourceClaims.

use super::{CheckedStrategy, devices};
use crate::KindFacts;

pub const STRATEGY: CheckedStrategy =
    CheckedStrategy { facts: KindFacts::DEFAULT, find: devices::claim, immutable: &["spec"] };
