//! Converts the merged YAML tree to the typed model. Each function reports its errors and continues, so that the user
//! sees all of them at once.

mod checks;
mod environment;
mod field;
mod image_build;
mod mounts;
mod networking;
mod project;
mod resources;
mod service;

pub(crate) use field::{FieldReader, KeyOwner};
pub(crate) use project::read_project;
