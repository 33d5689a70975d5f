//! The types of the objects that the controllers read. An enum takes a word that it does not know for its default.

pub(crate) mod autoscaler;
pub(crate) mod cron_job;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod job;
pub(crate) mod limit_range;
pub(crate) mod replica_set;
pub(crate) mod resource_quota;
pub(crate) mod stateful_set;
