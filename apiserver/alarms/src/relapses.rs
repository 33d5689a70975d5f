//! Detects a critical alert whose problem has eased to a warning, and becomes critical again. The receiver still has
//! the alert open, but its reader believes that the outage is over.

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
