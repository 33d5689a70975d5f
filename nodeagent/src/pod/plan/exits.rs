//! Applies Docker's restart policies, which a pod requests with the annotation in [`minipod_proto::container_exits`].
//!
//! The decision is made once, when a run (one start of a container) ends, and is saved with that run in
//! [`Ended::stays_exited`]. The pod's own policy remains `Always`, so the pod stays in the phase Running.

use minipod_proto::container_exits::ExitPolicy;
use minipod_proto::container_reasons::TerminationReason;

use super::backoff;
use super::model::{ContainerSpecView, Ended, Kind, ObservedContainer, ObservedPod, PodSpecView, Run, RunState};

/// Docker's first and longest restart delay.
const FIRST_DELAY_MS: u64 = 100;
const MAX_DELAY_MS: u64 = 60_000;
/// A run of this length resets the delay, as in Docker.
const HEALTHY_RUN_MS: u64 = 10_000;
/// The exit code after SIGKILL.
const KILLED: i32 = 137;

/// Decides whether the container stays exited after `ended`, which is not recorded in `observed` yet. `is_interrupted`
/// means that the run has ended with its supervisor, its sandbox or its machine.
pub fn decide(policy: ExitPolicy, observed: &ObservedContainer, ended: &mut Ended, is_interrupted: bool) {
    let previous = observed.run.as_ref().and_then(Run::ended).or(observed.previous.as_ref());
    let restarts = previous.map_or(0, |previous| previous.policy_restarts);

    if matches!(ended.typed_reason(), TerminationReason::Restarted | TerminationReason::Replaced) {
        ended.policy_restarts = 0;
    } else if is_interrupted || ended.restart || ended.is_stopped || ended.is_unhealthy {
        ended.policy_restarts = restarts;
    } else {
        ended.stays_exited = !policy.restarts(ended.exit_code, restarts);
        ended.policy_restarts = restarts.saturating_add(1);
    }
}

/// The delay after a run of `ran_ms`. `previous_ms` is the delay before that run, and `max_ms` the node's limit.
#[must_use]
pub fn next_delay_ms(previous_ms: u64, ran_ms: u64, max_ms: u64) -> u64 {
    let doubled_ms = if ran_ms >= HEALTHY_RUN_MS { 0 } else { previous_ms.saturating_mul(2) };
    doubled_ms.clamp(FIRST_DELAY_MS, MAX_DELAY_MS).min(max_ms)
}

/// Lets a container that stays exited start again at once. Its earlier failures no longer count.
pub fn start_again(observed: &mut ObservedContainer) {
    let Some(Run { attempt, state: RunState::Ended(ended), .. }) = &mut observed.run else { return };
    if !ended.stays_exited {
        return;
    }

    ended.stays_exited = false;
    ended.policy_restarts = 0;
    if let Some(details) = &mut ended.details {
        details.settled_runs = attempt.saturating_add(1);
    }

    backoff::forget(observed);
}

/// Lets the containers that were killed with `sandbox` start again. Their exits are reported before its end.
pub fn resume_after_sandbox(observed: &mut ObservedPod, sandbox: u32) {
    for container in observed.containers.values_mut() {
        let end = container.run.as_ref().filter(|run| run.sandbox == sandbox).and_then(Run::ended);
        if end.is_some_and(|end| end.exit_code == KILLED && end.typed_reason() == TerminationReason::Error) {
            start_again(container);
        }
    }
}

/// Whether the container's policy has left it exited.
#[must_use]
pub fn stays_exited(container: &ContainerSpecView, observed: &ObservedPod) -> bool {
    observed.container(&container.name).run.as_ref().and_then(Run::ended).is_some_and(|ended| ended.stays_exited)
}

/// Whether the pod can be ready without this container: it is no server and stays exited, while another app goes on.
#[must_use]
pub fn is_dispensable(container: &ContainerSpecView, spec: &PodSpecView, observed: &ObservedPod) -> bool {
    stays_exited(container, observed)
        && container.exit_policy.is_some_and(|policy| !policy.server)
        && spec.containers.iter().any(|other| other.kind == Kind::App && !stays_exited(other, observed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_from_100_ms_until_a_run_lasts_10_s() {
        let delays = std::iter::successors(Some(0), |delay_ms| Some(next_delay_ms(*delay_ms, 9_999, 300_000)));
        let delays: Vec<u64> = delays.skip(1).take(12).collect();
        assert_eq!(delays, [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 60_000, 60_000]);

        assert_eq!(next_delay_ms(60_000, 10_000, 300_000), 100);
        assert_eq!(next_delay_ms(800, 0, 1_000), 1_000, "the node's limit applies");
    }
}
