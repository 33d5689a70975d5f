//! The write rules (strategy) for NetworkPolicies.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties = KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT };
