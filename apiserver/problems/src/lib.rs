//! Decides which problems a cluster has. A *problem* is a bad state that has lasted for some time, with its cause and
//! the command that helps. `docs/reference/problems.md` lists the kinds, and `docs/design/problems.md` has the reasons.
//!
//! The crate performs no I/O. The API server tells a [`ProblemTracker`] about changed objects, and asks for the list.
//!
//! | file | what it does |
//! |---|---|
//! | `kinds.rs` | lists the kinds, with their severities and times |
//! | `problem.rs` | has a problem and its identity |
//! | `look.rs` | gives the rules their input, and decides which findings have lasted long enough |
//! | `tracker.rs` | remembers the suspect objects and the listed problems between two looks |
//! | `pods` | reduces a pod to its symptoms, and puts them into words |
//! | `findings.rs` | reads the status of a workload, a Sidecar or another object |
//! | `warnings.rs` | remembers the events that explain a state |
//! | `cases` | makes problems of the symptoms and findings of a workload |
//! | `nodes.rs` | has the rules for nodes, their network and the scheduler |
//! | `data` | has the rules for claims, backups, certificates, images, clocks and the store |
#![forbid(unsafe_code)]

mod cases;
pub mod data;
mod evaluation;
mod findings;
mod kinds;
mod nodes;
mod pods;
mod problem;
#[cfg(test)]
mod tests;
mod tracker;
mod warnings;

pub use evaluation::ClusterFacts;
pub use kinds::{ProblemKind, Severity, TimeScale};
pub use problem::{Problem, ProblemId, ProblemObject};
pub use tracker::{ProblemReport, ProblemTracker};
