//! Decides when an idle Deployment or StatefulSet *sleeps*: its pods are paused (`Freeze`) or it is scaled to zero
//! (`Stop`) until a client connects. [`minipod_decisions::sleep`] implements the effects and waking.
//!
//! | file | purpose |
//! |---|---|
//! | `state.rs` | decides a workload's next sleep state |
//! | `refusal.rs` | decides whether a workload may sleep |
//! | `triggers.rs` | which objects to reconcile after a change |

mod refusal;
mod state;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod triggers;
#[cfg(test)]
mod wake_tests;

pub(crate) use minipod_decisions::sleep::*;
pub(crate) use state::{Rollout, is_waking, next_status};
