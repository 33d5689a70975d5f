//! The strategy of ResourceClaimTemplates.

use super::{CheckedStrategy, devices};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy =
    CheckedStrategy { facts: KindProperties::DEFAULT, find: devices::template, immutable: &["spec"] };
