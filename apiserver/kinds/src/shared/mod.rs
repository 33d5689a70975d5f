//! The write rules that several kinds share. They call the kind's own rules (its `Strategy`) for each step that differs
//! between kinds.

pub(crate) mod container_exits;
pub(crate) mod create;
pub(crate) mod document;
pub(crate) mod fill;
pub(crate) mod finalizers;
pub(crate) mod image_updates;
pub mod managed_fields;
pub(crate) mod server_metadata;
pub(crate) mod sleep;
pub(crate) mod subresource;
pub(crate) mod update;
pub(crate) mod validation;
