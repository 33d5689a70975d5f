//! The decisions about claims' data. They read a `View` of the cluster, and do no I/O.

pub mod agenda;
pub mod group;
pub mod proof;
pub mod record;
pub mod retention;
pub mod target;
