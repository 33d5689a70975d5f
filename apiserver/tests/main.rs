//! The integration tests of the API server. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod alarms;
mod api;
mod backup_model;
mod binders;
mod claim_decisions;
mod claim_disks;
mod claim_places;
mod claims;
mod cluster_images;
mod data_problems;
mod direct;
mod encryption;
mod evictions;
mod gateway;
mod gathering;
mod identity;
mod kept_logs;
mod last_lines;
mod leases;
mod ledgers;
mod process;
mod replicas;
mod resize;
mod rules;
mod sessions;
mod volumes;
