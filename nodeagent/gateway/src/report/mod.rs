//! The gateway's account of its work.

pub mod control;
pub mod log_buffer;
mod metrics;
pub mod stats;
