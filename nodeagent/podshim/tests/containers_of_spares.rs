//! Runs the tests of `containers.rs` again with pre-started (spare) supervisors, which use prepared resources.

mod containers;
mod support;
