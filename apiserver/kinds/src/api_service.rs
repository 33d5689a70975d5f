//! The write rules (strategy) for APIServices.

use crate::KindProperties;

pub const PROPERTIES: KindProperties =
    KindProperties { status_metadata: &[], put_needs_version: true, ..KindProperties::DEFAULT };
