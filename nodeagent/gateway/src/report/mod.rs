//! The gateway's account of its work.

pub mod control;
mod metrics;
pub mod stats;
