//! Keeps the reported failures of node daemons stable, so that a lasting failure causes no more datastore writes.

use minipod_proto::v1::{DaemonFailure, Time};

/// The failures to report. One that continues keeps its start time and its first error.
pub(super) fn to_report(mut current: Vec<DaemonFailure>, reported: &[DaemonFailure], now: Time) -> Vec<DaemonFailure> {
    for failure in &mut current {
        let earlier =
            reported.iter().find(|earlier| earlier.daemon == failure.daemon && earlier.reason == failure.reason);
        match earlier {
            Some(earlier) => {
                failure.since = earlier.since;
                failure.error.clone_from(&earlier.error);
            }
            None => failure.since = Some(now),
        }
    }
    current
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::daemon_failure::Reason;

    use super::*;

    fn failures(reason: Reason, error: &str) -> Vec<DaemonFailure> {
        vec![DaemonFailure { reason: reason.into(), error: error.to_owned(), ..DaemonFailure::default() }]
    }

    #[test]
    fn a_continuing_failure_does_not_change_the_report() {
        let first = to_report(failures(Reason::StartFailed, "process 7"), &[], Time::from_unix(1, 0));
        let later = Time::from_unix(9, 0);

        assert_eq!(to_report(failures(Reason::StartFailed, "process 8"), &first, later), first);
        assert_eq!(to_report(failures(Reason::PortInUse, ""), &first, later)[0].since, Some(later));
        assert!(to_report(Vec::new(), &first, later).is_empty());
    }
}
