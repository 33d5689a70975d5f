//! The write rules (strategy) for ComponentStatuses. The server computes them, and stores none.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { verbs: "get list", ..KindProperties::DEFAULT };
