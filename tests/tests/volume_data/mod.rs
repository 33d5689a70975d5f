//! Tests that PersistentVolumeClaim data outlives its node, through volume moves, standby copies (asynchronous
//! replicas) and backups. They use the real minictl.

// Helpers.
pub mod claims;
pub mod repository;
pub mod user;

// Tests.
pub mod app_moves;
mod backups;
mod damaged_disks;
mod databases;
mod deleted;
mod failed_disk;
mod frozen;
mod full_disk;
mod host_claims;
mod host_paths;
mod idle_standby;
mod import_export;
mod mirrors;
mod moves;
mod namespace_password;
mod one_instant;
mod one_writer;
mod recoverability;
mod standby;
mod stopped;
mod teams;
mod whole_cluster;
