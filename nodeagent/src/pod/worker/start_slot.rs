//! Limits how many new pods the node sets up at the same time. The others wait for a *start slot*, in the order of
//! their arrival.
//!
//! A pod that is being set up needs twice the memory of a running one. If all pods of a burst were set up together, the
//! allocator would scatter their lasting state over the pages of that peak, and could never return those pages.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::clock::boot_ms;
use crate::pod::plan::Plan;
use crate::pod::plan::model::Step;

/// A pod that begins no further step for this long gives up its slot and continues without one. So a hung disk or
/// plugin does not block the start of other pods.
pub(super) const STALL_MS: u64 = 2_000;

type Request = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send + Sync>>;

/// A pod's claim to a start slot.
pub(super) enum StartSlot {
    /// The pod must not begin a step yet.
    Waiting(Request),
    /// The pod is being set up.
    Held { _permit: OwnedSemaphorePermit, until_ms: u64 },
    /// The pod takes its steps without a slot.
    Unneeded,
}

impl StartSlot {
    /// Takes one of the `slots`, or prepares to wait for one.
    pub(super) fn request(slots: Arc<Semaphore>, now_ms: u64) -> Self {
        match Arc::clone(&slots).try_acquire_owned() {
            Ok(permit) => Self::held(permit, now_ms),
            Err(_) => Self::Waiting(Box::pin(slots.acquire_owned())),
        }
    }

    fn held(permit: OwnedSemaphorePermit, now_ms: u64) -> Self {
        Self::Held { _permit: permit, until_ms: now_ms + STALL_MS }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Waits until the pod has its slot. `None` if it waits for none. Cancel safe: it keeps its place in the queue.
    pub(super) async fn granted(&mut self) -> Option<()> {
        let Self::Waiting(request) = self else { return None };
        *self = request.await.map_or(Self::Unneeded, |permit| Self::held(permit, boot_ms()));
        Some(())
    }

    /// Call this when the steps of `plan` have begun. Gives up the slot if the pod has stalled, or if it only waits,
    /// such as for an image, a volume or an init container. Otherwise returns the time at which it counts as stalled.
    pub(super) fn renew(&mut self, plan: &Plan, in_flight: &BTreeSet<Step>, now_ms: u64) -> Option<u64> {
        let Self::Held { until_ms, .. } = self else { return None };
        // A fetch that is retried, such as for a missing ConfigMap, is no progress.
        if plan.steps.iter().any(|planned| !planned.step.fetches()) {
            *until_ms = now_ms + STALL_MS;
        }

        let is_working = in_flight.iter().any(|step| step.creates_resources() && !step.fetches());
        if is_working && now_ms < *until_ms {
            return Some(*until_ms);
        }

        *self = Self::Unneeded;
        None
    }
}
