//! The write rules (strategy) for ReplicationControllers.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties =
    KindProperties { generation: Generation::CountsSpec, orphans_by_default: true, ..KindProperties::DEFAULT };
