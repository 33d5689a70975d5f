//! Records the starts and exits of containers, and computes the node agent's back-off delays. The first restart of a
//! container is immediate, and the second one comes after 10 s. Then the delay doubles with each restart, up to 300 s.
//! A long run (one execution of the container) resets the delay.
//!
//! Image pulls have the same delays, except that the first retry already waits 10 s. Other failed pod operations
//! (steps) have much shorter delays.

use minipod_proto::container_reasons::WaitingReason;
use serde::{Deserialize, Serialize};

use super::model::{Ended, Image, ObservedContainer, REPLACED, Run, RunState};

/// Delay before the second restart.
pub const BASE_MS: u64 = 10_000;
/// The longest delay unless the node is configured otherwise (`--max-restart-backoff-ms`).
pub const DEFAULT_MAX_MS: u64 = 300_000;
/// The initial and maximum delay after a failed step.
const FIRST_STEP_RETRY_MS: u64 = 250;
const MAX_STEP_RETRY_MS: u64 = 30_000;

/// The next restart delay of a container that ran for `ran_ms`, and whose last delay was `previous_ms`. A run of at
/// least `2 * max_ms` (by default 10 minutes, as in Kubernetes) resets the delay to 0.
#[must_use]
pub fn next_delay_ms(previous_ms: Option<u64>, ran_ms: u64, max_ms: u64) -> u64 {
    match previous_ms {
        None => 0,
        Some(_) if ran_ms >= max_ms.saturating_mul(2).max(1) => 0,
        Some(0) => BASE_MS.min(max_ms),
        Some(delay) => delay.saturating_mul(2).clamp(BASE_MS.min(max_ms), max_ms),
    }
}

/// A container's last restart delay. Unlike in Kubernetes, it survives an agent restart. Otherwise a node upgrade would
/// start all its failing containers at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Backoff {
    last_delay_ms: Option<u64>,
}

impl Backoff {
    /// The initial state, for a container that has never exited.
    pub const NONE: Self = Self { last_delay_ms: None };

    /// Records that the container exited after `ran_ms`. Returns the delay before the next start.
    pub fn ended(&mut self, ran_ms: u64, max_ms: u64) -> u64 {
        let delay = next_delay_ms(self.last_delay_ms, ran_ms, max_ms);
        self.last_delay_ms = Some(delay);
        delay
    }
}

/// Records in `observed` that the run `attempt` has started. Returns `false` and changes nothing if this run or a newer
/// one is already known.
pub fn record_start(observed: &mut ObservedContainer, attempt: u32, sandbox: u32, started_wall_ms: u64) -> bool {
    if observed.run.as_ref().is_some_and(|run| run.attempt >= attempt) {
        return false;
    }

    if let Some(Run { state: RunState::Ended(ended), .. }) = observed.run.take() {
        if ended.reason == REPLACED
            && let Some(injected) = observed.injected.as_mut()
        {
            injected.returns += 1;
        }

        observed.previous = Some(ended);
    }

    observed.run = Some(Run { attempt, sandbox, started_wall_ms, state: RunState::Running });
    observed.kill_at_ms = None;
    observed.health = Default::default();
    observed.pre_stopped = false;
    observed.pending_kill = None;

    true
}

/// Records in `observed` that the run `attempt` has exited or could not start. Returns `false` and changes nothing if
/// this exit or a newer run is already known. Also computes the delay before the container's next start.
pub fn record_exit(
    observed: &mut ObservedContainer,
    (attempt, sandbox): (u32, u32),
    ended: Ended,
    (now_ms, max_backoff_ms): (u64, u64),
) -> bool {
    match &observed.run {
        Some(run) if run.attempt > attempt => return false,
        Some(run) if run.attempt == attempt && !run.is_running() => return false,
        _ => {}
    }

    let known = observed.run.as_ref().is_some_and(|run| run.attempt == attempt);
    if !known {
        record_start(observed, attempt, sandbox, ended.started_wall_ms);
    }

    let delay = observed.backoff.ended(ended.ran_ms(), max_backoff_ms);
    observed.backoff_ms = delay;
    observed.retry_ms = now_ms + delay;
    observed.image = Image::Unknown;
    observed.kill_at_ms = None;
    if let Some(run) = &mut observed.run {
        run.state = RunState::Ended(ended);
    }

    true
}

/// Resets the restart delay of a container that starts with a different image or different resources.
pub fn forget(observed: &mut ObservedContainer) {
    observed.retry_ms = 0;
    observed.backoff_ms = 0;
    observed.backoff = Backoff::NONE;
}

/// Delay before the next attempt to get an image, after this many consecutive failures. The delay ends early if images
/// are loaded.
#[must_use]
pub fn image_delay_ms(failures: u32) -> u64 {
    (BASE_MS << failures.saturating_sub(1).min(10)).min(DEFAULT_MAX_MS)
}

/// Delay before the next attempt of a step, after this many consecutive failures.
#[must_use]
pub fn step_delay_ms(failures: u32) -> u64 {
    (FIRST_STEP_RETRY_MS << failures.saturating_sub(1).min(10)).min(MAX_STEP_RETRY_MS)
}

/// Reason and message of a container that waits for its image, after this many consecutive failures. After the first
/// failed pull the reason is `ErrImagePull`, and after later failures it is `ImagePullBackOff`.
#[must_use]
pub fn waiting_for_image(reason: WaitingReason, failures: u32, why: &str) -> (WaitingReason, String) {
    match (reason, failures) {
        (WaitingReason::ErrImagePull, 2..) => {
            (WaitingReason::ImagePullBackOff, format!("Back-off pulling image: {why}"))
        }
        _ => (reason, why.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_pull_retries_back_off() {
        let delays: Vec<u64> = [1, 2, 3, 5, 6, 7, u32::MAX].map(|failures| image_delay_ms(failures) / 1000).into();
        assert_eq!(delays, [10, 20, 40, 160, 300, 300, 300]);
        let reasons = [1, 2].map(|failures| waiting_for_image(WaitingReason::ErrImagePull, failures, "gone"));
        assert_eq!(reasons[0], (WaitingReason::ErrImagePull, "gone".to_owned()));
        assert_eq!(reasons[1], (WaitingReason::ImagePullBackOff, "Back-off pulling image: gone".to_owned()));
        assert_eq!(waiting_for_image(WaitingReason::ErrImageNeverPull, 2, "").0, WaitingReason::ErrImageNeverPull);
    }

    #[test]
    fn a_step_that_keeps_failing_is_tried_every_half_minute() {
        let delays = [1, 2, 3, 7, 8, u32::MAX].map(step_delay_ms);
        assert_eq!(delays, [250, 500, 1_000, 16_000, 30_000, 30_000]);
    }

    #[test]
    fn backoff_delays_match_kubernetes() {
        let mut backoff = Backoff::default();
        let delays: Vec<u64> = (0..8).map(|_| backoff.ended(1_000, DEFAULT_MAX_MS) / 1000).collect();
        assert_eq!(delays, [0, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(backoff.ended(600_000, DEFAULT_MAX_MS), 0, "a run of ten minutes forgets the past");
        assert_eq!(backoff.ended(599_999, DEFAULT_MAX_MS), BASE_MS);
    }

    #[test]
    fn a_configured_maximum_bounds_every_delay() {
        let mut backoff = Backoff::default();
        let delays: Vec<u64> = (0..4).map(|_| backoff.ended(0, 1_000)).collect();
        assert_eq!(delays, [0, 1_000, 1_000, 1_000]);
    }

    #[test]
    fn a_stale_or_duplicate_exit_does_not_change_the_backoff() {
        let mut observed = ObservedContainer::default();
        assert!(record_start(&mut observed, 1, 1, 5));
        assert!(!record_start(&mut observed, 1, 1, 5));
        let ended = Ended { exit_code: 3, started_wall_ms: 5, finished_wall_ms: 9, ..Ended::default() };
        assert!(!record_exit(&mut observed, (0, 1), ended.clone(), (0, 1)));
        assert!(record_exit(&mut observed, (1, 1), ended.clone(), (0, 1)));
        assert!(!record_exit(&mut observed, (1, 1), ended.clone(), (0, 1)));
        assert!(record_start(&mut observed, 2, 1, 10));
        assert_eq!(observed.previous, Some(ended));
    }
}
