//! Custom resources: kinds of objects that users define with a CustomResourceDefinition. The crate does no I/O.
//!
//! - [`definition`] checks a CustomResourceDefinition, and computes its status.
//! - [`Definition`] and [`Version`] hold what the API server needs to serve the kind.
//! - `shape.rs` removes unknown fields and sets defaults. `check.rs` validates an object against its schema, with the
//!   help of `formats.rs`, `lists.rs` and `embedded.rs`. `rules.rs` runs the schema's CEL rules.
//! - [`cel`] runs rules in the Common Expression Language.
#![forbid(unsafe_code)]

mod check;
mod compiled;
pub mod definition;
mod embedded;
mod formats;
mod lists;
mod path;
mod rules;
mod served;
mod shape;
#[cfg(test)]
mod tests;

pub use embedded::is_undecodable;
pub use minipod_apiserver_cel as cel;
pub use served::{Column, Converter, Definition, Scale, Version, metadata_problems};
