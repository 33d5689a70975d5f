//! The write rules (strategy) for ResourceSlices.

use super::{CheckedStrategy, devices};
use crate::{Generation, KindProperties};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    properties: KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT },
    validator: devices::slice,
    immutable: &["spec.driver", "spec.nodeName", "spec.pool.name"],
};
