//! Upgrades from the earlier releases. The tests that need their programs run with `cargo xtask upgrade-test`.
//!
//! | file | content |
//! |---|---|
//! | `daemons.rs` | replaces the daemons of a running cluster one by one |
//! | `disagreeing.rs` | from version 0.1.1: API servers with different ranges of pod addresses |
//! | `dormant.rs` | from version 0.1.1: a volume, a token Secret, a request and an autoscaler without effect |
//! | `first_release.rs` | from version 0.1.0: stored data, pods, logins and the encryption of Secrets |
//! | `pod_defaults.rs` | from version 0.1.1: the defaults that only new pods get |
//! | `second_release.rs` | from version 0.1.1: workloads, Services and policies under requests |

mod daemons;
mod disagreeing;
mod dormant;
mod first_release;
mod pod_defaults;
mod second_release;
#[path = "../support/mod.rs"]
mod support;
