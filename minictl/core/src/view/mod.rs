//! Formats objects for several commands. These are pure functions of the objects and the current time, without I/O. A
//! feature's folder has a `view` of its own.

pub(crate) mod admission_denials;
pub mod columns;
pub(crate) mod deleted_pods;
pub(crate) mod explanation;
pub mod injected_sidecars;
pub mod json;
pub(crate) mod placement;
pub mod pod_problem;
pub mod project_names;
pub(crate) mod scrub;
pub(crate) mod set_aside;
pub mod table;
pub mod text;
pub mod timeline;
pub(crate) mod usage;

pub use minipod_columns::{age, pod_status};
