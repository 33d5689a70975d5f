//! The ingress proxy's observability: metrics, access logs, and the control socket that exposes them.

pub mod control;
pub mod log_buffer;
mod metrics;
pub mod stats;
