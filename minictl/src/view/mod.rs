//! Formats objects for the user. Pure functions of objects and the time, without I/O.

pub mod backups;
pub mod claim_data;
pub mod columns;
pub mod copying;
pub mod describe;
pub mod entrances;
pub mod explanation;
pub mod gateway;
pub mod gone_pods;
pub mod helpers;
pub mod images;
pub mod network;
pub mod outlook;
pub mod problems;
pub mod progress;
pub mod refusals;
pub mod release;
pub mod sidecar;
pub mod table;
pub mod text;
pub mod timeline;
pub mod usage;
pub mod why;
pub mod why_held;
pub mod why_operations;
pub mod why_placement;
pub mod why_sleep;
pub mod why_workload;

pub use minipod_columns::{age, pod_status};
