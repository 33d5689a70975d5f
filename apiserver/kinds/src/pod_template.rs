//! The write rules (strategy) for PodTemplates.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties =
    KindProperties { generation: Generation::CountsSpec, returns_deleted_object: true, ..KindProperties::DEFAULT };
