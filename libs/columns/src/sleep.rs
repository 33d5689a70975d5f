//! Formats a workload's sleep state (scaled to zero or paused while idle) for a table cell.

use minipod_proto::{
    sleep::{Sleeping, State},
    v1::Time,
};

use crate::age;

/// Such as `sleeping since 2026-05-01T08:00:00Z`. `None` for a workload that has not slept.
#[must_use]
pub fn status_summary(sleeping: &Sleeping, now: Time) -> Option<String> {
    let age = age::since(Some(sleeping.since), now);
    match sleeping.state {
        State::Frozen | State::Stopped => Some(format!("sleeping since {}", sleeping.since)),
        State::FallingAsleep => Some("falling asleep".to_owned()),
        State::Waking | State::Woken => Some(format!("{} {age} ago", sleeping.message)),
        State::WakeFailed => Some("cannot wake".to_owned()),
        State::Refused => Some("cannot sleep".to_owned()),
        State::RollingOut | State::Awake => None,
    }
}
