//! Decides from the outcomes of test writes whether a file system is unwritable. Times are on the boot clock.

use minipod_proto::v1::UnwritableDisk;
use minipod_proto::v1::unwritable_disk::Failure;

/// How often a test on a healthy file system reaches the device. On ext4 that costs 20 KiB, or 6 MB a day.
const FLUSH_EVERY_MS: u64 = 300_000;
/// I/O errors must last this long, because a device that is being reset returns a few.
const IO_ERROR_TOLERANCE_MS: u64 = 10_000;
/// A write that hangs for this long has failed. Linux reports a hung task after the same time.
const STALL_LIMIT_MS: u64 = 120_000;

/// The result of one test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The kernel would accept writes.
    Opened,
    /// A block has reached the device.
    Flushed,
    /// The file system works, but lacks space, inodes or quota.
    Full,
    Failed(Failure, String),
    /// The error is not about the disk.
    Inconclusive,
}

/// An unbroken series of failed tests of one kind.
#[derive(Debug)]
pub(super) struct Fault {
    pub failure: Failure,
    pub error: String,
    pub since_ms: u64,
    is_confirmed: bool,
}

/// What the tests have shown about one file system.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    flushed_ms: Option<u64>,
    fault: Option<Fault>,
}

impl DiskHealth {
    /// Continues with a failure that the previous agent has reported.
    pub fn resume(reported: &UnwritableDisk, now_ms: u64) -> Self {
        let error = reported.error.clone();
        let fault = Fault { failure: reported.failure(), error, since_ms: now_ms, is_confirmed: true };

        Self { flushed_ms: None, fault: Some(fault) }
    }

    /// Whether the next test must write through to the device.
    pub fn must_flush(&self, now_ms: u64) -> bool {
        self.fault.is_some() || self.flushed_ms.is_none_or(|flushed_ms| now_ms >= flushed_ms + FLUSH_EVERY_MS)
    }

    /// Records the outcome of the test that began at `started_ms`.
    pub fn record(&mut self, outcome: Outcome, started_ms: u64) {
        match outcome {
            Outcome::Flushed | Outcome::Full => *self = Self { flushed_ms: Some(started_ms), fault: None },
            Outcome::Failed(failure, error) => self.record_failure(failure, error, started_ms),
            Outcome::Opened | Outcome::Inconclusive => {}
        }
    }

    /// Records that the test that began at `started_ms` has not returned yet.
    pub fn record_wait(&mut self, started_ms: u64, now_ms: u64) {
        if now_ms >= started_ms + STALL_LIMIT_MS {
            let error = format!("a write has been hanging for more than {} s", STALL_LIMIT_MS / 1_000);
            self.record_failure(Failure::Stalled, error, started_ms);
        }
    }

    fn record_failure(&mut self, failure: Failure, error: String, started_ms: u64) {
        let earlier = self.fault.take();
        let was_confirmed = earlier.as_ref().is_some_and(|fault| fault.is_confirmed);

        // Some writes may have succeeded between I/O errors, so another kind of failure gets its own start.
        let since_ms = earlier.filter(|fault| fault.failure == failure).map_or(started_ms, |fault| fault.since_ms);
        let is_tolerated =
            failure == Failure::IoError && self.flushed_ms.is_some() && started_ms < since_ms + IO_ERROR_TOLERANCE_MS;

        self.fault = Some(Fault { failure, error, since_ms, is_confirmed: was_confirmed || !is_tolerated });
    }

    pub fn is_healthy(&self) -> bool {
        self.fault.is_none()
    }

    /// The fault that makes the file system unwritable.
    pub fn confirmed_fault(&self) -> Option<&Fault> {
        self.fault.as_ref().filter(|fault| fault.is_confirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word of `script` is `SECOND:OUTCOME`. With `waits`, the test that began at second 10 has not returned.
    fn fault_after(script: &str) -> Option<(Failure, u64)> {
        let mut health = DiskHealth::default();
        for (second, outcome) in script.split(' ').filter_map(|word| word.split_once(':')) {
            let now_ms = second.parse::<u64>().expect("a second") * 1_000;
            match outcome {
                "flushed" => health.record(Outcome::Flushed, now_ms),
                "full" => health.record(Outcome::Full, now_ms),
                "other" => health.record(Outcome::Inconclusive, now_ms),
                "erofs" => health.record(Outcome::Failed(Failure::ReadOnly, String::new()), now_ms),
                "eio" => health.record(Outcome::Failed(Failure::IoError, String::new()), now_ms),
                "waits" => health.record_wait(10_000, now_ms),
                _ => panic!("unknown outcome {outcome}"),
            }
        }

        health.confirmed_fault().map(|fault| (fault.failure, fault.since_ms / 1_000))
    }

    #[test]
    fn only_lasting_failures_make_a_disk_unwritable() {
        for (script, expected) in [
            ("0:flushed 5:erofs", Some((Failure::ReadOnly, 5))),
            ("0:flushed 5:erofs 10:other 15:erofs", Some((Failure::ReadOnly, 5))),
            ("0:flushed 5:erofs 10:flushed", None),
            ("0:flushed 5:full 600:full", None),
            ("0:eio", Some((Failure::IoError, 0))),
            ("0:flushed 5:eio 10:eio", None),
            ("0:flushed 5:eio 10:flushed 15:eio", None),
            ("0:flushed 5:eio 10:eio 15:eio", Some((Failure::IoError, 5))),
            ("0:flushed 5:eio 10:erofs", Some((Failure::ReadOnly, 10))),
            ("0:flushed 5:erofs 10:eio", Some((Failure::IoError, 10))),
            ("0:flushed 129:waits", None),
            ("0:flushed 130:waits 500:waits", Some((Failure::Stalled, 10))),
            ("0:flushed 130:waits 10:flushed", None),
        ] {
            assert_eq!(fault_after(script), expected, "{script}");
        }
    }

    #[test]
    fn a_healthy_disk_gets_few_writes() {
        let mut health = DiskHealth::default();
        let mut flushes = 0;
        for now_ms in (0..24 * 3_600_000).step_by(5_000) {
            let must_flush = health.must_flush(now_ms);
            flushes += u32::from(must_flush);
            health.record(if must_flush { Outcome::Flushed } else { Outcome::Opened }, now_ms);
        }

        assert_eq!(flushes, 288);
    }
}
