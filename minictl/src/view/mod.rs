//! Formats objects for minictl's output. These are pure functions of the objects and the current time, without I/O.

pub mod access_points;
pub mod admission_denials;
pub mod backups;
pub mod claim_data;
pub mod columns;
pub mod copying;
pub mod deleted_pods;
pub mod describe;
pub mod eviction_forecast;
pub mod explanation;
pub mod gateway;
pub mod guarded_rollout;
pub mod image_updates;
pub mod images;
pub mod injected_sidecars;
pub mod json;
pub mod network;
pub mod problems;
pub mod progress;
pub mod publication;
pub mod sidecar;
pub mod table;
pub mod text;
pub mod timeline;
pub mod usage;
pub mod why;
pub mod why_blocked;
pub mod why_cron_job;
pub mod why_operations;
pub mod why_other;
pub mod why_placement;
pub mod why_problems;
pub mod why_report;
pub mod why_sleep;
pub mod why_workload;

pub use minipod_columns::{age, pod_status};
