//! Formats the state of volumes and their data, without I/O.

pub mod copying;
pub mod list_json;
pub mod orphans;
pub mod recovery;
pub mod volume_data;
