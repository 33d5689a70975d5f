//! The chaos tests. Each one starts a whole cluster of the real programs, puts it under load, breaks it, heals it, and
//! checks the invariants. `docs/development/chaos.md` lists the faults and the invariants; `cargo xtask chaos` runs the
//! tests.
//!
//! | file | what it does |
//! |---|---|
//! | `case.rs` | runs one test with its seed, and reports a failure |
//! | `run.rs` | the cluster of a test, and its rounds |
//! | `strikes.rs` | the ways to break a cluster, with `network.rs` and `syncs.rs` |
//! | `faults/` | the faults: strikes, and what must follow |
//! | `claims/` | the faults of moves, backups and promotions, with their own invariants |
//! | `mix.rs` | random strikes that overlap |
//! | `workloads.rs` | the same strikes, during updates of workloads |
//! | `features/` | the same strikes, with all features at once |
//! | `alarms/` | the messages that a receiver of alarms gets about each fault |
//! | `planted.rs` | deliberate bugs that these tests must find |
//! | `load/` | clients that work all the time, and judge the answers that they get |
//! | `invariants.rs` | the checks after each round, with `helpers.rs` |

mod alarms;
mod case;
mod claims;
mod disruptions;
mod faults;
mod features;
mod injected_sidecars;
mod invariants;
mod journal;
mod load;
mod mix;
mod network;
mod planted;
mod pods;
mod programs;
mod registry;
mod run;
mod syncs;
mod workloads;
