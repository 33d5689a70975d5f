//! The types of the objects that the controllers read. An enum takes a word that it does not know for its default.

pub(crate) mod autoscaler;
pub(crate) mod controller_revision;
pub(crate) mod cron_job;
pub(crate) mod custom_resource_definition;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod endpoint_slice;
pub(crate) mod endpoints;
pub(crate) mod job;
pub(crate) mod limit_range;
pub(crate) mod network_policy;
pub mod persistent_volume;
pub(crate) mod replica_set;
pub(crate) mod resource_quota;
pub(crate) mod route;
pub mod service;
pub(crate) mod stateful_set;
pub(crate) mod template;
