//! Tests that stored data of every format opens, and that a running cluster of the previous release upgrades.
//!
//! | module | content |
//! |---|---|
//! | `formats` | opens a stored sample of each format version |
//! | `migration` | opens a recorded datastore and a recorded backup |
//! | `previous_release` | replaces a running cluster's daemons one by one; run it with `cargo xtask upgrade-test` |

mod commands;
mod formats;
mod migration;
mod previous_release;
#[path = "../support/mod.rs"]
mod support;
