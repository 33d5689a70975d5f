//! The chaos tests. Each one starts a whole cluster of the real binaries, puts it under load, breaks it, heals it, and
//! checks the invariants. `docs/development/chaos.md` lists the faults and the invariants; `cargo xtask chaos` runs the
//! tests.
//!
//! | file | what it does |
//! |---|---|
//! | `case.rs` | runs one test with its seed, and reports a failure |
//! | `run.rs` | the cluster of a test, and its rounds |
//! | `disruptions.rs` | the ways to break a cluster, with `network.rs` and `syncs.rs` |
//! | `faults/` | the faults: disruptions, and their expected consequences |
//! | `claims/` | faults during volume moves, backups and failovers, with their own invariants |
//! | `mix.rs` | random disruptions that overlap |
//! | `workloads.rs` | the same disruptions, during updates of workloads |
//! | `features/` | the same disruptions, with all features at once |
//! | `alarms/` | the alerts for each fault |
//! | `planted.rs` | deliberate bugs that these tests must find |
//! | `load/` | background clients that check the responses |
//! | `invariants.rs` | the checks after each round, with `injected_sidecars.rs` |

mod alerts;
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
