//! The strategy of ControllerRevisions.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties { immutable: &["data"], ..KindProperties::DEFAULT };
