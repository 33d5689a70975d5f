//! What a feature of the API server runs on: controllers, their queues, and leader election.
//!
//! A feature's crate gets the [`Runtime`], and starts its controllers and loops with it. This crate knows no feature.
//! The tests of a single controller use `minipod_apiserver_test_chain`.
//!
//! | module | purpose |
//! |---|---|
//! | `context` | the [`Runtime`], and [`spawn`] for a task that ends with the server |
//! | [`runner`] | the trait [`Controller`], and the loop that runs each one |
//! | `queue`, `queue_metrics` | a controller's work queue |
//! | `leader` | elects the API server that performs the controllers' writes |
//! | [`retry`] | repeats a step of a loop until it succeeds |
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
