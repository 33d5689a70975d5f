//! Classifies the failure of a probe, and decides when the pod's status shows it.

use std::error::Error;
use std::io;

use minipod_diagnosis::{FailedProbe, ProbeError};

/// How many identical failures in a row it takes to report one. Healthy containers fail their first probes.
const MIN_REPEATS: u32 = 3;

/// Why a probe has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// For the pod's status.
    pub error: ProbeError,
    /// For the event. It may contain the container's output.
    pub message: String,
}

impl Failure {
    /// A failure that only its message explains.
    #[must_use]
    pub fn other(message: String) -> Self {
        Self { error: ProbeError::Other, message }
    }

    /// A failure to connect, because of `cause`.
    pub(super) fn of_connect(cause: &(dyn Error + 'static), message: String) -> Self {
        let mut chain = std::iter::successors(Some(cause), |&cause| cause.source());
        let error = match chain.find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind) {
            Some(io::ErrorKind::ConnectionRefused) => ProbeError::ConnectionRefused,
            Some(io::ErrorKind::TimedOut) => ProbeError::Timeout,
            _ => ProbeError::ConnectionFailed,
        };
        Self { error, message }
    }
}

/// Limits the status writes of an unready container: each change of its failure needs twice as many repeats as the
/// last.
#[derive(Debug, Clone, Default)]
pub struct FailureDebounce {
    last: Option<FailedProbe>,
    repeats: u32,
    changes: u32,
}

impl FailureDebounce {
    /// Counts a failure, and returns whether it replaces the `reported` one.
    pub fn replaces(&mut self, failed: FailedProbe, reported: Option<FailedProbe>) -> bool {
        self.repeats = if self.last.replace(failed) == Some(failed) { self.repeats.saturating_add(1) } else { 1 };

        let needed = MIN_REPEATS.saturating_mul(2_u32.saturating_pow(self.changes));
        let replaces = reported != Some(failed) && self.repeats >= needed;
        self.changes += u32::from(replaces);
        replaces
    }
}

#[cfg(test)]
mod tests {
    use minipod_diagnosis::ProbeKind;

    use super::*;

    #[test]
    fn alternating_failures_stop_being_reported_and_a_lasting_one_is_reported() {
        let alternating = (0..10_000).map(|probe| 500 + probe / 10 % 2);
        let mut debounce = FailureDebounce::default();
        let mut reported = None;
        let mut codes = Vec::new();
        for code in alternating.chain([404; 100]) {
            let failed = FailedProbe { kind: ProbeKind::Readiness, error: ProbeError::HttpStatus { code } };
            if debounce.replaces(failed, reported) {
                reported = Some(failed);
                codes.push(code);
            }
        }

        assert_eq!(codes, [500, 501, 404]);
    }
}
