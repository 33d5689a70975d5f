//! The analysis behind guarded rollouts, which observe each updated pod and roll back on failure. Evaluates a new
//! version by its pods, and decides how many may be updated at a time. The caller knows what is being rolled out (a
//! Deployment or an injected sidecar), and turns each changed pod into [`PodEvidence`].
//!
//! | file | what it decides |
//! |---|---|
//! | `evidence.rs` | what one pod shows about the new version |
//! | `cause.rs` | which part of a failure may leave the cluster |
//! | `verdict.rs` | what all changed pods show together |
//! | `pace.rs` | whether one more serving pod may be updated |

mod cause;
mod evidence;
mod pace;
#[cfg(test)]
mod tests;
mod verdict;

pub use self::{
    cause::FailureCause,
    evidence::{
        ALLOWED_STARTUP_EXITS, PodEvidence, PodFinding, PriorHealth, ProbeResults, RolloutRules, UpdatedPodState,
        seconds_to_fail,
    },
    pace::{RolloutPacer, UpdateBlocker, UpdateSlot},
    verdict::{PendingVerdict, RolloutVerdict, blame, evaluate, wait},
};
