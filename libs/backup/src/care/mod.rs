//! Finds and records damage, deletes backups, and frees their space. A crash after any step loses nothing.

mod forget;
pub(crate) mod mend;
mod plan;
pub(crate) mod prune;
pub(crate) mod record;
pub(crate) mod walk;
