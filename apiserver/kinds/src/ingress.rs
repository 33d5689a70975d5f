//! The write rules (strategy) for Ingresses. The write chain has the rules that need the classes and the other
//! Ingresses.

use crate::{Generation, KindProperties};

pub const PROPERTIES: KindProperties = KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT };
