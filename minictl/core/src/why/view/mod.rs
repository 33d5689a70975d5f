//! Formats the parts of `minictl why`, without I/O.

pub(crate) mod blocked;
pub(crate) mod cron_job;
pub(crate) mod eviction_forecast;
pub(crate) mod image_updates;
pub(crate) mod operations;
pub(crate) mod other;
pub mod pod;
pub(crate) mod problems;
pub(crate) mod report;
pub mod sleep;
pub(crate) mod workload;
