//! The write rules (strategy) for DeviceClasses.

use super::{CheckedStrategy, devices};
use crate::{Generation, KindProperties};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT },
    validator: devices::class,
    immutable: &[],
};
