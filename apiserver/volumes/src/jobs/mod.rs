//! What all volume and backup jobs share. Only the leader runs jobs. They keep their state in the datastore, so another
//! server can restart them at any point.
//!
//! | file | purpose |
//! |---|---|
//! | `cluster.rs`, `node_task.rs` | access to the datastore and to nodes |
//! | `slots.rs`, `named_locks.rs` | concurrency limits and mutual exclusion |
//! | `confirmations.rs` | when each idle standby copy was last found to be current |

pub(crate) mod cluster;
mod confirmations;
pub mod named_locks;
pub(crate) mod node_task;
pub mod slots;
