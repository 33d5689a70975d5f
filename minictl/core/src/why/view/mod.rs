//! Formats the parts of `minictl why`, without I/O.

pub mod blocked;
pub mod cron_job;
pub mod eviction_forecast;
pub mod image_updates;
pub mod operations;
pub mod other;
pub mod pod;
pub mod problems;
pub mod report;
pub mod sleep;
pub mod workload;
