//! The events and the state that a supervisor reports. Converts them from the protocol's messages.
//!
//! A supervisor is the process that runs one pod's containers. A "run" is one start of a container. The "sandbox" is
//! the set of namespaces that the containers share, which an idle process, the "infra container", keeps alive.

use minipod_podshim::protocol::{self, EventKind, SandboxPhase};

use crate::pod::plan::model::{Ended, Run, RunState, SandboxState};

/// An event that a supervisor reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimEvent {
    /// The number with which the agent acknowledges the event after saving it. `None` if no acknowledgement is needed.
    pub sequence: Option<u64>,
    /// The event itself.
    pub kind: ShimEventKind,
}

/// The kinds of events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShimEventKind {
    /// The program of a run has started.
    Started {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
        /// The number of its sandbox.
        sandbox: u32,
        /// The time of the start, in milliseconds since 1970.
        wall_ms: u64,
    },
    /// A run has ended, and its log is complete.
    Ended {
        /// The container.
        name: String,
        /// The number of the run.
        attempt: u32,
        /// The number of its sandbox.
        sandbox: u32,
        /// The exit code and other details.
        ended: Ended,
    },
    /// The infra container has ended, and with it the whole sandbox.
    SandboxEnded {
        /// The number of the sandbox.
        sandbox: u32,
        /// The reason. Empty if the agent had requested the end.
        message: String,
    },
}

/// The state of a pod, as its supervisor reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimState {
    /// The state of the newest sandbox.
    pub sandbox: SandboxState,
    /// The number of the newest sandbox. 0 if there was none yet.
    pub sandbox_attempt: u32,
    /// The pid of the infra container, if it runs.
    pub pause_pid: Option<u32>,
    /// The newest run of each container.
    pub runs: Vec<(String, Run)>,
    /// The first process of each container that runs.
    pub processes: Vec<Process>,
    /// The pid of the supervisor.
    pub shim_pid: u32,
}

/// The first process of a container that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// The container.
    pub name: String,
    /// The number of its run.
    pub attempt: u32,
    /// The pid in the node's PID namespace.
    pub pid: u32,
    /// The user as which the process was started. `None` if the supervisor is too old to report it.
    pub user: Option<protocol::User>,
    /// The capabilities with which the process was started, as a bit mask.
    pub capabilities: u64,
    /// The container's working directory. Empty for `/`, or if the supervisor is too old to report it.
    pub cwd: String,
}

pub(super) fn end_of(ended: protocol::Ended) -> ShimEventKind {
    ShimEventKind::Ended { ended: ended_of(&ended), name: ended.name, attempt: ended.attempt, sandbox: ended.sandbox }
}

pub(super) fn state_of(state: protocol::State) -> ShimState {
    let sandbox = match state.phase() {
        SandboxPhase::None => SandboxState::None,
        SandboxPhase::Up => SandboxState::Up,
        SandboxPhase::Ended => SandboxState::Ended,
    };
    let living = state.runs.iter().filter(|run| run.ended.is_none());
    let process = |run: &protocol::Run| {
        let started = run.started.as_ref()?;
        let (name, user, cwd) = (started.name.clone(), run.user.clone(), run.cwd.clone());
        Some(Process { name, attempt: started.attempt, pid: started.pid, user, capabilities: run.capabilities, cwd })
    };
    let processes = living.filter_map(process).collect();
    ShimState {
        sandbox,
        sandbox_attempt: state.sandbox,
        pause_pid: (state.pause_pid != 0).then_some(state.pause_pid),
        runs: state.runs.into_iter().filter_map(run_of).collect(),
        processes,
        shim_pid: state.shim_pid,
    }
}

fn run_of(run: protocol::Run) -> Option<(String, Run)> {
    let started = run.started?;
    let state = run.ended.map_or(RunState::Running, |ended| RunState::Ended(ended_of(&ended)));
    let (attempt, sandbox, started_wall_ms) = (started.attempt, started.sandbox, started.started_wall_ms);
    Some((started.name, Run { attempt, sandbox, started_wall_ms, state }))
}

fn ended_of(ended: &protocol::Ended) -> Ended {
    let reason = match ended.exit_code {
        _ if ended.by_deadline => crate::pod::plan::LEASE_EXPIRED,
        0 => "Completed",
        // `oom` says that the kernel has killed some process of the container. Only the exit code 137 (SIGKILL) shows
        // that it was the main process.
        137 if ended.oom => "OOMKilled",
        _ => "Error",
    };
    Ended {
        exit_code: ended.exit_code,
        signal: ended.signal,
        reason: reason.to_owned(),
        message: String::new(),
        started_wall_ms: ended.started_wall_ms,
        finished_wall_ms: ended.finished_wall_ms,
        restart: false,
    }
}

/// Converts an event. `None` if this agent does not know the kind of event, because the supervisor is newer.
pub(super) fn event_of(event: protocol::Event) -> Option<ShimEvent> {
    let kind = match event.kind? {
        EventKind::Started(started) => ShimEventKind::Started {
            name: started.name,
            attempt: started.attempt,
            sandbox: started.sandbox,
            wall_ms: started.started_wall_ms,
        },
        EventKind::Ended(ended) => end_of(ended),
        EventKind::SandboxEnded(ended) => {
            ShimEventKind::SandboxEnded { sandbox: ended.sandbox, message: ended.message }
        }
    };
    Some(ShimEvent { sequence: Some(event.sequence), kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_those_of_the_field() {
        let reason = |exit_code, oom| ended_of(&protocol::Ended { exit_code, oom, ..Default::default() }).reason;
        assert_eq!(reason(0, false), "Completed");
        assert_eq!(reason(0, true), "Completed", "only a child of it was killed");
        assert_eq!((reason(1, false), reason(137, false)), ("Error".to_owned(), "Error".to_owned()));
        assert_eq!((reason(1, true), reason(143, true)), ("Error".to_owned(), "Error".to_owned()));
        assert_eq!(reason(137, true), "OOMKilled");
    }
}
