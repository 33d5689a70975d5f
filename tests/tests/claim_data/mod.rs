//! The data of claims outlives its machine: moves, standby copies and backups, through the real minictl.

// Helpers.
pub mod claims;
pub mod repository;
pub mod user;

// Tests.
mod backups;
mod databases;
mod frozen;
mod idle_standby;
mod mirrors;
mod moves;
mod namespace_password;
mod standby;
mod stopped;
mod teams;
mod whole_cluster;
