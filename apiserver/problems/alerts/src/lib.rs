//! Alerting: decides when an alert target is notified about the cluster's problems (lasting bad states), and what the
//! message says. The API calls a target an `AlarmTarget`. A background task in the API server executes this crate's
//! decisions. Only `receiver` does I/O.
//!
//! ```text
//! problems ─▸ TargetProblems ─▸ AlertTracker ─▸ Notifier ─▸ AlertMessage ─▸ format ─▸ Receiver
//!                                  └──── stored in the target's status
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | `findings` | selects the problems that concern one target |
//! | `tracker` | which of a target's alerts are firing or resolved, and when a message is due |
//! | `reminders`, `relapses` | when a critical alert is sent again |
//! | `notifier` | the next step for one target: which API server sends, when it stores, and when it retries |
//! | `format` | the request for each kind of receiver |
//! | `receiver` | sends a request or an e-mail, and interprets the response without revealing the URL |
#![forbid(unsafe_code)]

mod findings;
mod format;
mod notifier;
mod receiver;
mod relapses;
mod reminders;
#[cfg(test)]
mod tests;
mod tracker;

use std::time::Duration;

pub use findings::{LogSource, ProblemSnapshot, TargetProblems};
pub use format::{AlertMessage, AlertRequest};
use minipod_proto::v1::Time;
pub use notifier::{Notifier, NotifierInputs, NotifierStep, SaveOutcome};
pub use receiver::{Delivery, DeliveryFailure, Receiver};
pub use reminders::REMINDER_INTERVAL;

/// The current time, on the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The time since any fixed start, on the monotonic clock. All waits use it.
    pub running: Duration,
    /// The wall clock, in whole seconds like stored timestamps.
    pub wall: Time,
}

/// Truncates a string to at most `limit_bytes` bytes. A truncated string ends with `…`.
fn clipped(text: &str, limit_bytes: usize) -> String {
    if text.len() <= limit_bytes {
        return text.to_owned();
    }

    let end = text.floor_char_boundary(limit_bytes.saturating_sub('…'.len_utf8()));
    format!("{}…", &text[..end])
}
