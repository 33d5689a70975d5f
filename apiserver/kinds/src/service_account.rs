//! The write rules (strategy) for ServiceAccounts.

use crate::{KindProperties, Subresource};

pub const PROPERTIES: KindProperties = KindProperties {
    subresources: &[Subresource::Action("token")],
    returns_deleted_object: true,
    ..KindProperties::DEFAULT
};
