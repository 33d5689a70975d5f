//! The write rules (strategy) for ResourceClaimTemplates.

use super::{CheckedStrategy, devices};
use crate::KindProperties;

pub const STRATEGY: CheckedStrategy =
    CheckedStrategy { properties: KindProperties::DEFAULT, validator: devices::template, immutable: &["spec"] };
