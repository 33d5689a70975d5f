//! Decides when a receiver is reminded of critical alerts that are still firing.
//!
//! The time of an alert's last notification is stored, so that restarts do not postpone its reminder. A sender converts
//! it to the monotonic clock once, so later clock jumps have no effect.

use std::{collections::HashMap, time::Duration};

use minipod_proto::alerts::Alert;

use crate::Moment;

/// The time between two notifications about a critical alert.
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);

/// The last notification of each alert, by kind and id.
#[derive(Debug, Default)]
pub(crate) struct Reminders(HashMap<(String, String), Notification>);

/// A notification had the age `age` when the monotonic clock showed `seen_at`.
#[derive(Debug)]
struct Notification {
    seen_at: Duration,
    age: Duration,
}

impl Notification {
    fn stored_in(alert: &Alert, now: Moment) -> Notification {
        let last = alert.notified_at.or(alert.since).unwrap_or_default();

        // A time in the future comes from a wrong clock, and counts as the present.
        let age_s = now.wall.seconds.saturating_sub(last.seconds).max(0);
        Notification { seen_at: now.running, age: Duration::from_secs(age_s.unsigned_abs()) }
    }
}

impl Reminders {
    pub fn is_due(&mut self, alert: &Alert, now: Moment, interval: Duration) -> bool {
        let last = self.0.entry(key(alert)).or_insert_with(|| Notification::stored_in(alert, now));
        last.seen_at + interval.saturating_sub(last.age) <= now.running
    }

    /// Starts a new interval for a firing alert, and forgets a resolved one.
    pub fn record_delivery(&mut self, alert: &Alert, now: Moment) {
        if alert.ended_at.is_some() {
            self.forget(alert);
        } else {
            self.0.insert(key(alert), Notification { seen_at: now.running, age: Duration::ZERO });
        }
    }

    /// Call this when an alert is dropped.
    pub fn forget(&mut self, alert: &Alert) {
        self.0.remove(&key(alert));
    }
}

fn key(alert: &Alert) -> (String, String) {
    (alert.kind.clone(), alert.id.clone())
}
