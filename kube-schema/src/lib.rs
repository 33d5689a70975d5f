//! The schema of the objects of Kubernetes 1.33, and the functions that need it. All functions are pure.
//!
//! `build.rs` makes a table of all fields from the official .proto files, which the Kubernetes authors publish under
//! the Apache License 2.0. The table has every field of Kubernetes, including those that minipod refuses.
//!
//! - [`protobuf`] turns the body of a request into JSON.
//! - [`strategic`] applies strategic merge patches.
//! - [`openapi`] describes objects for `kubectl explain`.
#![forbid(unsafe_code)]

pub mod openapi;
pub mod protobuf;
pub mod strategic;
mod table;

pub use table::Message;
