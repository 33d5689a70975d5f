//! The benchmark `schedule-e2e`. It measures the time from a pod's create request until the pod appears in its node's
//! session (the node's stream from the API server), using the real API server, scheduler and datastore.
//!
//! - [`workload`] describes what to run: the workloads of scheduler_perf, kube-scheduler's own benchmark.
//! - [`pod_tracker`] records when and where each pod appeared.
//! - [`load`] creates nodes and pods.
//! - [`measure`] runs one workload on a new cluster and returns the results.
//! - [`limits`] measures each step separately, to show which one is the slowest.
//! - [`queries`] measures how long `Explain` requests (why is a pod unbound?) and evictions take under load.
//! - [`verify`] checks the final state of the cluster.

pub mod limits;
pub mod load;
pub mod measure;
pub mod pod_tracker;
pub mod queries;
pub mod verify;
pub mod workload;
