//! Pure decision logic for volume moves, standby copies (volume replicas on a second node) and backups. It reads a
//! `ClusterView` and does no I/O.

pub mod agenda;
pub mod app_paths;
pub mod author;
pub mod content;
pub mod deleted;
pub mod disk;
pub mod drain;
pub mod fencing;
pub mod group;
pub mod health;
pub mod host_paths;
pub mod idle;
pub mod images;
pub mod import;
pub mod left_out;
pub mod location;
pub mod lost_data;
pub mod ownership;
pub mod part;
pub mod plan;
pub mod record;
pub mod restore;
pub mod retention;
pub mod target;
