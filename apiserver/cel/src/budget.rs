//! Limits the CPU time and memory of CEL evaluation.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use nix::time::{ClockId, clock_gettime};

/// CPU time limit for all expressions of one evaluation [`Run`](crate::Run). Waiting does not count, because a busy
/// machine must not make a valid object invalid.
pub const TIME_LIMIT: Duration = Duration::from_secs(1);
/// Total bytes that a run may copy: far more than the validation rules of the largest object need.
const MAX_BYTES: usize = 256 << 20;
/// Contains both phrases that Kubernetes uses for this error.
const EXCEEDED: &str = "cost limit exceeded: call cost exceeds limit";
/// The bytes charged for one list or map element.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// The time and the bytes that a run has left. It belongs to the thread that created it.
pub(crate) struct Budget {
    /// The thread's CPU time at which the budget is used up.
    cpu_deadline: Duration,
    /// The earliest instant at which the budget can be used up. Reading the CPU time takes a system call, so it is
    /// skipped until then.
    next_check: Cell<Instant>,
    spent_bytes: Cell<usize>,
}

impl Budget {
    pub(crate) fn new() -> Budget {
        Budget::with_time(TIME_LIMIT)
    }

    fn with_time(limit: Duration) -> Budget {
        let cpu_deadline = cpu_time().unwrap_or_default() + limit;
        Budget { cpu_deadline, next_check: Cell::new(Instant::now() + limit), spent_bytes: Cell::new(0) }
    }

    /// Fails if the budget is used up. All later calls then fail too.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.spent_bytes.get() > MAX_BYTES {
            return Err(format!("{EXCEEDED}: the rules take more than {} MiB", MAX_BYTES >> 20));
        }

        let now = Instant::now();
        if now > self.next_check.get() {
            let Some(left) = cpu_time().and_then(|used| self.cpu_deadline.checked_sub(used)) else {
                return Err(format!("{EXCEEDED}: the rules take more than {TIME_LIMIT:?}"));
            };
            self.next_check.set(now + left);
        }

        Ok(())
    }

    /// Counts bytes before they are allocated.
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), String> {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
        self.check()
    }
}

/// The CPU time that this thread has used.
#[must_use]
pub fn cpu_time() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok().map(Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_budget_counts_work_but_not_waiting() {
        let limit = Duration::from_millis(30);
        let start = cpu_time().expect("a clock");
        let budget = Budget::with_time(limit);
        std::thread::sleep(2 * limit);
        assert_eq!(budget.check(), Ok(()));

        let used = || cpu_time().expect("a clock").saturating_sub(start);
        while budget.check().is_ok() {
            assert!(used() < 20 * limit, "the budget has no end");
        }
        assert!(used() >= limit);
        assert!(budget.check().is_err_and(|error| error.contains("take more than")));
    }
}
