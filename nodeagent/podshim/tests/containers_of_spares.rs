//! Runs the tests of `containers.rs` again with supervisors that were spares first, and so use prepared resources.

mod containers;
mod support;
