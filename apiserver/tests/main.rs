//! The API server's integration tests. They share one binary, because linking is slow.

// Helpers.
mod support;

// Tests.
mod alerts;
mod api;
mod backup_model;
mod binders;
mod claim_decisions;
mod claim_disks;
mod claim_job_slots;
mod claims;
mod cluster_images;
mod data_problems;
mod direct;
mod encryption;
mod evictions;
mod gateway;
mod history;
mod identity;
mod last_lines;
mod leases;
mod ledgers;
mod levels;
mod migration;
mod process;
mod replicas;
mod resize;
mod retained_logs;
mod rules;
mod sessions;
mod stalled_watches;
mod volumes;
mod write_batching;
