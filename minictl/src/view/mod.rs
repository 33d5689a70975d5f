//! Formats objects for the user. Pure functions of objects and the time, without I/O.

pub mod age;
pub mod columns;
pub mod describe;
mod documents;
pub mod explanation;
pub mod jsonpath;
pub mod outlook;
pub mod pod_status;
pub mod table;
pub mod text;
pub mod timeline;
pub mod usage;
pub mod why;
