//! Detects a cluster's problems, for `minictl problems` and alerts. A *problem* is a bad state that has lasted for some
//! time, with its cause and a suggested command. `docs/reference/problems.md` lists the kinds, and
//! `docs/design/problems.md` has the rationale.
//!
//! The crate does no I/O. The API server notifies a [`ProblemTracker`] of changed objects, and has it evaluate the
//! rules.
//!
//! | file | purpose |
//! |---|---|
//! | `kinds.rs` | the problem kinds, with their severities and time thresholds |
//! | `problem.rs` | a problem and its identity |
//! | `evaluation.rs` | gives the rules their input, and decides which bad states have lasted long enough |
//! | `tracker.rs` | remembers suspect objects and listed problems between evaluations |
//! | `pods` | reduces a pod to its symptoms, and describes them |
//! | `findings` | extracts bad states from the status of a workload, a Sidecar or another object |
//! | `warnings.rs` | remembers the events that explain a state |
//! | `cases` | turns a workload's symptoms and findings into problems |
//! | `conditions.rs` | reads the status conditions of any kind |
//! | `availability.rs` | remembers the workloads' outages, and reports repeated ones |
//! | `schedules.rs` | the rule for CronJobs that fall behind their schedule |
//! | `dependencies` | the rules for autoscalers, admission webhooks, unbound PVCs and load balancers |
//! | `nodes.rs` | the rules for nodes, the pod network and the scheduler |
//! | `pod_network.rs` | the rules for what probes from the nodes' pod networks find |
//! | `blocked_ports.rs` | the rule for a port whose clients a node's firewall refuses |
//! | `overcommit.rs` | the rule for a node whose pods exceed its allocatable resources |
//! | `node_copies.rs` | the rule for a second machine that runs as a node |
//! | `unwritable.rs` | the rule for a node that cannot write to a disk |
//! | `node_services.rs` | the rule for a node's DNS server, gateway and other daemons |
//! | `records.rs` | the rule for records in annotations that cannot be read |
//! | `compose_records.rs` | the records that only minictl reads |
//! | `silences` | marks the problems that must not alert |
//! | `notices.rs` | the successful image updates that alert targets are told about |
//! | `routes.rs` | the rules for Ingresses, Gateway API routes and Services |
//! | `fault_starts.rs` | remembers when routes and Services became misconfigured |
//! | `scenario.rs` | plays the scripts in `testdata`, for tests |
//! | `data` | the rules for volumes, backups, certificates, images, clocks and the datastore |
#![forbid(unsafe_code)]

mod availability;
mod blocked_ports;
mod cases;
mod compose_records;
mod conditions;
pub mod data;
mod dependencies;
mod evaluation;
mod fault_starts;
mod findings;
mod kinds;
mod node_copies;
mod node_services;
mod nodes;
mod notices;
mod overcommit;
mod pod_network;
mod pods;
mod problem;
mod records;
mod routes;
pub mod scenario;
mod schedules;
mod silences;
#[cfg(test)]
mod tests;
mod tracker;
mod unwritable;
mod warnings;

pub use compose_records::RECORDS;
pub use evaluation::ClusterFacts;
pub use fault_starts::FaultStarts;
pub use kinds::{ProblemKind, Severity, TimeScale};
pub use problem::{Problem, ProblemId, ProblemObject};
pub use tracker::{ProblemReport, ProblemTracker};
