//! Formats objects for minictl's output. These are pure functions of the objects and the current time, without I/O.

pub mod admission_denials;
pub mod columns;
pub mod deleted_pods;
pub mod explanation;
pub mod injected_sidecars;
pub mod json;
pub mod placement;
pub mod pod_problem;
pub mod scrub;
pub mod table;
pub mod text;
pub mod timeline;
pub mod usage;

pub use minipod_columns::{age, pod_status};
