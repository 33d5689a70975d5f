//! The write rules (strategy) for RuntimeClasses.

use crate::KindProperties;

pub const PROPERTIES: KindProperties = KindProperties {
    immutable: &["handler"],
    is_created_by_update: true,
    put_needs_version: true,
    ..KindProperties::DEFAULT
};
