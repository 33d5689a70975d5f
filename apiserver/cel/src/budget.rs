//! Limits the time and the memory of a run.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Time limit for all expressions of one [`Run`](crate::Run).
pub const TIME_LIMIT: Duration = Duration::from_secs(1);
/// The bytes that a run may copy in all: far more than the rules of the largest object need.
const MAX_BYTES: usize = 256 << 20;
/// Both phrases that Kubernetes has for this failure.
const EXCEEDED: &str = "cost limit exceeded: call cost exceeds limit";
/// The bytes that one element of a list or a map counts for.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// The time and the bytes that a run has left.
pub(crate) struct Budget {
    deadline: Instant,
    spent_bytes: Cell<usize>,
}

impl Budget {
    pub(crate) fn new() -> Budget {
        Budget { deadline: Instant::now() + TIME_LIMIT, spent_bytes: Cell::new(0) }
    }

    /// Fails if the budget is used up. All later calls then fail too.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.spent_bytes.get() > MAX_BYTES {
            return Err(format!("{EXCEEDED}: the rules take more than {} MiB", MAX_BYTES >> 20));
        }
        if Instant::now() > self.deadline {
            return Err(format!("{EXCEEDED}: the rules take more than {TIME_LIMIT:?}"));
        }
        Ok(())
    }

    /// Counts bytes before they are allocated.
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), String> {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
        self.check()
    }
}
