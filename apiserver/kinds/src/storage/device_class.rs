//! The strategy of DeviceClasses.

use super::{CheckedStrategy, devices};
use crate::{Generation, KindFacts};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT },
    find: devices::class,
    immutable: &[],
};
