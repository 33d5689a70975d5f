//! Tests upgrades from earlier releases. The tests that need their binaries run with `cargo xtask upgrade-test`.
//!
//! | file | content |
//! |---|---|
//! | `daemons.rs` | replaces the daemons of a running cluster one by one |
//! | `disagreeing.rs` | from version 0.1.1: API servers with different pod CIDRs |
//! | `inactive_objects.rs` | from version 0.1.1: a volume, a token Secret, a CSR and an autoscaler that it ignored |
//! | `evidence.rs` | reads what pods have recorded, and compares objects |
//! | `first_release.rs` | from version 0.1.0: stored data, and the encryption of Secrets |
//! | `formats/` | opens a stored sample of each format version, without old binaries |
//! | `fourth_release/` | from version 0.1.2 (05f262cb): compose, rollbacks, loaded images, alerts, encryption |
//! | `old_user.rs` | starts an old cluster, and runs the old minictl |
//! | `pod_defaults.rs` | from version 0.1.1: the defaults that only new pods get |
//! | `second_release.rs` | from version 0.1.1: workloads, Services and policies under load |
//! | `third_release/` | from version 0.1.2 (bd4dcf0b): backups, volume replicas, Sidecars, idle apps and routes |

mod daemons;
mod disagreeing;
mod evidence;
mod first_release;
mod formats;
mod fourth_release;
mod inactive_objects;
mod old_user;
mod pod_defaults;
mod second_release;
#[path = "../support/mod.rs"]
mod support;
mod third_release;
