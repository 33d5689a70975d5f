//! Formats the state of volumes and their data, without I/O.

pub(crate) mod copying;
pub(crate) mod list_json;
pub(crate) mod orphans;
pub mod recovery;
pub mod volume_data;
