//! What all volume and backup jobs share. Only the leader runs jobs. They keep their state in the datastore, so another
//! server can restart them at any point.
//!
//! | file | purpose |
//! |---|---|
//! | `runner.rs` | starts and cancels the jobs of the [agenda](crate::decide::agenda) |
//! | `cluster.rs`, `node_task.rs` | access to the datastore and to nodes |
//! | `slots.rs`, `named_locks.rs` | concurrency limits and mutual exclusion |
//! | `error.rs` | the error type, which also says whether a job is retried |

pub(crate) mod cluster;
pub(crate) mod error;
pub mod named_locks;
pub(crate) mod node_task;
pub(crate) mod runner;
pub mod slots;
