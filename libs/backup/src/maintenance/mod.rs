//! Repository maintenance: verification, index repair, deleting backups and pruning. Every step is crash-safe.

pub(crate) mod damage_record;
mod forget;
mod plan;
pub(crate) mod prune;
pub(crate) mod repair;
pub(crate) mod walk;
