//! The write rules (strategy) for ResourceClaims.

use super::{CheckedStrategy, devices};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy =
    CheckedStrategy { properties: KindProperties::DEFAULT, validator: devices::claim, immutable: &["spec"] };
