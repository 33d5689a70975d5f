//! The write rules (strategy) for ReplicaSets.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties =
    KindProperties { generation: Generation::CountsSpec, immutable: &["spec.selector"], ..KindProperties::DEFAULT };
