//! The ingress proxy's observability: metrics, access logs, recent outcomes, and the control socket that exposes them.

pub mod control;
pub mod grpc_call;
mod history;
pub mod log_buffer;
mod metrics;
pub mod samples;
pub mod stats;
pub mod streaks;
mod traffic;
mod usual_paths;
