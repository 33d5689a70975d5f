//! Judges a release by its pods, and decides how many of them may change at a time. The caller knows what is released,
//! and turns each changed pod into [`Evidence`].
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
    evidence::{Before, EXITS_OF_A_START, Evidence, Finding, LACKS_IMAGE, Probes, Rules, State, seconds_to_fail},
    pace::{Hold, Pace, Seat},
    verdict::{Verdict, Wait, blame, judge, wait},
};
