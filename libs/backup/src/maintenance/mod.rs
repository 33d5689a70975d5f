//! Finds and records damage, deletes backups, and frees their space. A crash after any step loses nothing.

pub(crate) mod damage_record;
mod forget;
mod plan;
pub(crate) mod prune;
pub(crate) mod repair;
pub(crate) mod walk;
