//! The data of claims outlives its machine: moves, standby copies and backups, through the real minictl.

// Helpers.
mod claims;
mod repository;
mod user;

// Tests.
mod backups;
mod databases;
mod moves;
mod standby;
mod stopped;
mod teams;
mod whole_cluster;
