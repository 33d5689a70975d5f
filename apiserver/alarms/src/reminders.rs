//! Decides when a receiver is reminded of critical alerts that are still firing.
//!
//! The time of an alert's last notification is stored, so that restarts do not postpone its reminder. A sender converts
//! it to the monotonic clock once, so later clock jumps have no effect.

use std::{collections::HashMap, time::Duration};

use minipod_proto::alarms::Alarm;

use crate::Moment;

/// The time between two notifications about a critical alert.
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);
/// A stored time that is further in the future comes from a wrong clock, and nothing waits for it.
const CLOCK_TOLERANCE_S: i64 = 300;

/// When each alert's reminder is due, by kind and id.
#[derive(Debug, Default)]
pub(crate) struct Reminders(HashMap<(String, String), Duration>);

impl Reminders {
    pub fn is_due(&mut self, alert: &Alarm, now: Moment, interval: Duration) -> bool {
        let due = self.0.entry(key(alert)).or_insert_with(|| {
            // Earlier releases do not record notifications.
            let last = alert.notified_at.or(alert.since).unwrap_or_default();
            let age_s = now.wall.seconds.saturating_sub(last.seconds);
            if age_s < -CLOCK_TOLERANCE_S {
                return now.running;
            }

            now.running + interval.saturating_sub(Duration::from_secs(age_s.max(0).unsigned_abs()))
        });
        *due <= now.running
    }

    /// Call this when an alert is delivered or dropped.
    pub fn forget(&mut self, alert: &Alarm) {
        self.0.remove(&key(alert));
    }
}

fn key(alert: &Alarm) -> (String, String) {
    (alert.kind.clone(), alert.id.clone())
}
