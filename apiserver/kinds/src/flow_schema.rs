//! The write rules (strategy) for FlowSchemas.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties =
    KindProperties { generation: Generation::CountsSpec, status_metadata: &[], ..KindProperties::DEFAULT };
