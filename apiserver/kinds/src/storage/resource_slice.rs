//! The strategy of ResourceSlices.

use super::{CheckedStrategy, devices};
use crate::{Generation, KindFacts};

pub const STRATEGY: CheckedStrategy = CheckedStrategy {
    facts: KindFacts { generation: Generation::CountsSpec, ..KindFacts::DEFAULT },
    find: devices::slice,
    immutable: &["spec.driver", "spec.nodeName", "spec.pool.name"],
};
