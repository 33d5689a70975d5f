//! The write rules (strategy) for ControllerRevisions.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { immutable: &["data"], ..KindProperties::DEFAULT };
