//! Reads the merged tree into the model. Each function reports its errors and goes on, so that the user gets all
//! problems at once.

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
