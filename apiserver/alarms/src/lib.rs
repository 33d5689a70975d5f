//! The messages about problems: when an AlarmTarget gets one, and what it says. The API server's task `alarms` performs
//! the decisions of this crate. Only `receiver` does I/O.
//!
//! ```text
//! problems ─▸ Findings ─▸ AlarmBook ─▸ Courier ─▸ AlarmMessage ─▸ format ─▸ Receiver
//!                            └──── stored in the target's status
//! ```
//!
//! | module | what it has |
//! |---|---|
//! | `findings` | the part of the list of problems that concerns one target |
//! | `book` | the alarms of one target: which have begun or ended, and when a message is due |
//! | `courier` | the next step for one target: which API server sends, when it stores, and when it tries again |
//! | `format` | the request for Alertmanager's webhook, Slack, ntfy and a heartbeat |
//! | `receiver` | sends a request, and judges the answer without showing the URL |
#![forbid(unsafe_code)]

mod findings;
mod format;
mod notifier;
mod receiver;
#[cfg(test)]
mod tests;
mod tracker;

use std::time::Duration;

pub use findings::{LogSource, ProblemSnapshot, TargetProblems};
pub use format::{AlertMessage, AlertRequest};
use minipod_proto::v1::Time;
pub use notifier::{Notifier, NotifierInputs, NotifierStep, SaveOutcome};
pub use receiver::{Delivery, DeliveryFailure, Receiver};

/// The present time on two clocks.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The time since any fixed start, on the monotonic clock. All waits use it.
    pub running: Duration,
    /// The wall clock, in whole seconds as the store keeps times. Only people read it.
    pub wall: Time,
}

/// The start of a text, with at most `limit_bytes` bytes. A text that is cut ends with `…`.
fn clipped(text: &str, limit_bytes: usize) -> String {
    if text.len() <= limit_bytes {
        return text.to_owned();
    }

    let end = text.floor_char_boundary(limit_bytes.saturating_sub('…'.len_utf8()));
    format!("{}…", &text[..end])
}
