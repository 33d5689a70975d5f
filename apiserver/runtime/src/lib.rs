//! What a feature of the API server runs on: controllers, their queues, and leader election.
//!
//! A feature's crate gets the [`Runtime`], and starts its controllers and loops with it. This crate knows no feature.
//!
//! Work on one object at a time is a [`Controller`]: `apiserver/src/tasks/accounts.rs` is a short example, and its tests
//! can use `minipod_apiserver_test_chain`. Work that keeps one table for the whole cluster is a loop of its own.
//!
//! | module | purpose |
//! |---|---|
//! | `context` | the [`Runtime`], and [`spawn`] for a task that ends with the server |
//! | [`runner`] | the trait [`Controller`], and the loop that runs each one |
//! | `queue`, `queue_metrics` | a controller's work queue, and the back-off after a failed reconcile |
//! | `leader` | elects the API server for the work that must not run twice |
//! | [`retry`] | for loops: waits for the cache, and repeats a step until it succeeds |
//! | [`writes`] | a compare-and-swap write for decisions that are based on the cache |
//! | [`grpc`] | what the features' gRPC services share |
#![forbid(unsafe_code)]

mod context;
pub mod grpc;
mod leader;
mod queue;
mod queue_metrics;
pub mod retry;
pub mod runner;
pub mod writes;

pub use context::{Runtime, spawn};
pub use leader::{Leader, LeaderElection};
pub use queue::{TaskOutcome, TaskQueue};
pub use queue_metrics::QueueMetrics;
pub use runner::{Controller, ObjectChange, RunsOn};
