//! Runs the tests of `containers.rs` again with *spares*: pod supervisors (shims) that are started ahead of their pod
//! and pre-create its namespaces and `/dev`.

mod containers;
mod support;
