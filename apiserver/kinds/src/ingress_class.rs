//! The write rules (strategy) for IngressClasses.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties =
    KindProperties { generation: Generation::CountsSpec, immutable: &["spec.controller"], ..KindProperties::DEFAULT };
