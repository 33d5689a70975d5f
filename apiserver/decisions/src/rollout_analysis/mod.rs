//! Judges a release by its pods, and decides how many of them may change at a time. The caller knows what is released,
//! and turns each changed pod into [`PodEvidence`].
//!
//! | file | what it decides |
//! |---|---|
//! | `evidence.rs` | what one pod shows about the new version |
//! | `verdict.rs` | what all changed pods show together |
//! | `pace.rs` | whether one more pod that serves may change |

mod evidence;
mod pace;
#[cfg(test)]
mod tests;
mod verdict;

pub use self::{
    evidence::{
        ALLOWED_STARTUP_EXITS, LACKS_IMAGE, PodEvidence, PodFinding, PriorHealth, ProbeResults, RolloutRules,
        UpdatedPodState, seconds_to_fail,
    },
    pace::{RolloutPacer, UpdateBlocker, UpdateSlot},
    verdict::{PendingVerdict, RolloutVerdict, blame, evaluate, wait},
};
