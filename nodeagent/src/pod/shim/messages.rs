//! Converts a supervisor's reports to the types of the planner, which decides a pod's next steps.
//!
//! A supervisor (shim) is the process that runs one pod's containers. A "run" is one start of a container. The
//! "sandbox" is the set of namespaces that the containers share, which an idle process, the "infra container", keeps
//! alive.

use minipod_podshim::protocol::{self, SandboxPhase};
use minipod_proto::container_reasons::TerminationReason;

use crate::pod::plan::model::{Ended, SandboxState};

/// The state of the newest sandbox.
#[must_use]
pub fn sandbox_state(state: &protocol::State) -> SandboxState {
    match state.phase() {
        SandboxPhase::None => SandboxState::None,
        SandboxPhase::Up => SandboxState::Up,
        SandboxPhase::Ended => SandboxState::Ended,
    }
}

/// Converts a container exit, with the reason that the pod's status shows. `by_deadline` means that the container was
/// killed because the pod's lease, its time-limited permission to run, expired.
#[must_use]
pub fn convert_exit(ended: &protocol::Ended) -> Ended {
    let reason = match ended.exit_code {
        _ if ended.by_deadline => TerminationReason::LeaseExpired,
        0 => TerminationReason::Completed,
        // `oom` says that the kernel has killed some process of the container. Only the exit code 137 (SIGKILL) shows
        // that it was the main process.
        137 if ended.oom => TerminationReason::OomKilled,
        _ => TerminationReason::Error,
    };
    Ended {
        exit_code: ended.exit_code,
        signal: ended.signal,
        reason: reason.to_string(),
        message: String::new(),
        started_wall_ms: ended.started_wall_ms,
        finished_wall_ms: ended.finished_wall_ms,
        ..Ended::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_reasons_match_other_runtimes() {
        let reason = |exit_code, oom| convert_exit(&protocol::Ended { exit_code, oom, ..Default::default() }).reason;
        assert_eq!(reason(0, false), "Completed");
        assert_eq!(reason(0, true), "Completed", "only a child of it was killed");
        assert_eq!((reason(1, false), reason(137, false)), ("Error".to_owned(), "Error".to_owned()));
        assert_eq!((reason(1, true), reason(143, true)), ("Error".to_owned(), "Error".to_owned()));
        assert_eq!(reason(137, true), "OOMKilled");
    }
}
