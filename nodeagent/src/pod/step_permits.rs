//! Limits the number of steps that run at the same time, for all pods together. A step is one action for a pod, such as
//! creating its volumes or starting a container.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::plan::model::Step;

/// Maximum number of steps that run at the same time, for all pods together. A step that stops a pod can wait for the
/// kernel for minutes. The limit is far above the 110 pods of a full node, so that such steps do not delay other pods.
const MAX_STEPS: usize = 512;

/// Maximum number of new pods that the node sets up at the same time. That is four for each thread of the steps'
/// blocking work, which keeps these threads busy.
pub const START_SLOTS: usize = 32;

/// The permits for steps.
#[derive(Debug)]
pub struct StepPermits {
    /// Each running step holds one of these permits. The semaphore is closed when the agent exits.
    all: Semaphore,
    /// Like `all`, but only steps that create something take a permit. This shows whether such a step is running, in
    /// which case the agent holds off pre-starting a spare pod supervisor (shim).
    creating: Semaphore,
    /// See [`Self::start_slots`].
    start_slots: Arc<Semaphore>,
    /// Whether a step has requested a permit since the last call of [`Self::take_activity_flag`].
    has_worked: AtomicBool,
}

/// The permission for a step to run. Dropping this value releases the permit.
#[derive(Debug)]
pub struct StepPermit<'a> {
    _creating: Option<SemaphorePermit<'a>>,
    _step: SemaphorePermit<'a>,
}

impl Default for StepPermits {
    fn default() -> Self {
        Self {
            all: Semaphore::new(MAX_STEPS),
            creating: Semaphore::new(MAX_STEPS),
            start_slots: Arc::new(Semaphore::new(START_SLOTS)),
            has_worked: AtomicBool::new(false),
        }
    }
}

impl StepPermits {
    /// Waits until the step may run. `None` if the agent is exiting.
    pub async fn acquire(&self, step: &Step) -> Option<StepPermit<'_>> {
        self.has_worked.store(true, Ordering::Relaxed);
        let permit = self.all.acquire().await.ok()?;
        // This always succeeds, because `creating` has as many permits as `all`.
        let creating = if step.creates_resources() { self.creating.try_acquire().ok() } else { None };
        Some(StepPermit { _creating: creating, _step: permit })
    }

    /// A new pod needs one of these permits before its first step.
    #[must_use]
    pub fn start_slots(&self) -> Arc<Semaphore> {
        Arc::clone(&self.start_slots)
    }

    /// Whether a step is running that creates something.
    #[must_use]
    pub fn is_creating(&self) -> bool {
        self.creating.available_permits() < MAX_STEPS
    }

    /// Returns whether a step has requested a permit since the last call, and resets that flag.
    pub fn take_activity_flag(&self) -> bool {
        self.has_worked.swap(false, Ordering::Relaxed)
    }

    /// Stops admitting steps, and waits up to `time_limit` for the running ones to finish.
    pub async fn drain(&self, time_limit: Duration) {
        let all = u32::try_from(MAX_STEPS).unwrap_or(u32::MAX);
        // The semaphore is FIFO, so later requests queue behind this request for all permits.
        let drained = tokio::time::timeout(time_limit, self.all.acquire_many(all)).await;
        if drained.is_err() {
            tracing::warn!("steps are still under way: the next start finds what they leave");
        }
        self.all.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_creating_steps_delay_the_next_spare_supervisor() {
        let permits = StepPermits::default();
        let end = permits.acquire(&Step::StopSandbox).await;
        assert!(end.is_some() && !permits.is_creating());
        let start = permits.acquire(&Step::CreateSandbox { attempt: 1 }).await;
        assert!(start.is_some() && permits.is_creating());
        drop(start);
        assert!(!permits.is_creating());
    }
}
