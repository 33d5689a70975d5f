//! Detects new outages behind an alert that the receiver still has open: a problem that has eased to a warning and
//! becomes critical again, and a route on which a further rule fails.

use std::{collections::HashMap, time::Duration};

/// The state of one open critical alert.
#[derive(Debug, Default)]
pub(crate) struct Relapse {
    eased_at: Option<Duration>,
    has_happened: bool,
}

/// By alert id.
pub(crate) type Relapses = HashMap<String, Relapse>;

impl Relapse {
    /// Records that the problem is only a warning.
    pub fn ease(&mut self, now: Duration) {
        self.eased_at.get_or_insert(now);
    }

    /// Records that the problem is critical. Returns whether it had eased for long enough to notify again: `first_hold`
    /// the first time, and then `later_hold`, so that an oscillating severity does not flood the receiver.
    pub fn rise(&mut self, now: Duration, first_hold: Duration, later_hold: Duration) -> bool {
        let hold = if self.has_happened { later_hold } else { first_hold };
        let is_relapse = self.eased_at.take().is_some_and(|eased_at| now.saturating_sub(eased_at) >= hold);
        self.has_happened |= is_relapse;
        is_relapse
    }
}

/// The highest recent number of a route's failing rules.
#[derive(Debug)]
pub(crate) struct PeakCount {
    count: u32,
    seen_at: Duration,
}

impl PeakCount {
    pub fn new(count: u32, now: Duration) -> PeakCount {
        PeakCount { count, seen_at: now }
    }

    /// Records the present count, and returns whether it is a new peak. A peak stands for `hold` after it was last
    /// seen, so that a flapping rule does not flood the receiver.
    pub fn observe(&mut self, count: u32, now: Duration, hold: Duration) -> bool {
        let is_new_peak = count > self.count;
        if count >= self.count || now.saturating_sub(self.seen_at) >= hold {
            *self = PeakCount::new(count, now);
        }
        is_new_peak
    }
}
