//! Graceful node shutdown: stops the node's pods in order when the machine shuts down. See `docs/design/node.md` for
//! the rationale.

use std::time::Duration;

use minipod_proto::v1::Pod;
use minipod_proto::{Resource, container_exits};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Agent;
use crate::clock::boot_ms;
use crate::config::ShutdownPeriods;
use crate::manifest::CRITICAL_PRIORITY;
use crate::pod::kept_layers::note_shutdown;
use crate::pod::plan::MINIMUM_GRACE_MS;

/// Time for the agent's own work after the last container of a group got SIGKILL.
const CLEAN_UP_MS: u64 = 3_000;
/// How long the agent waits for an API server to store its last reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Agent {
    /// Marks the node as not ready, stops the ordinary pods and then the critical pods, and reports the result to an
    /// API server. This agent starts no pod afterwards. [`Agent::run_sessions`] must keep the API server connection
    /// open during this call.
    pub async fn shut_down(&self, periods: ShutdownPeriods) {
        tracing::info!(pods = self.pods.count(), ?periods, "the machine shuts down: the agent ends its pods");
        self.freeze_boot_record().await;
        self.host.node.announce_shutdown();
        self.addresses.withdraw();
        let states = self.host.states.all();
        let keeps_layers =
            states.values().any(|state| state.pod.meta().annotations.contains_key(container_exits::ANNOTATION));
        self.stop_pods(periods.ordinary_ms, |pod| pod.spec().priority.unwrap_or(0) < CRITICAL_PRIORITY).await;
        self.stop_pods(periods.critical_ms, |_| true).await;

        let reported = async {
            while !(self.host.outbox.is_empty() && self.sessions.register_again(self).await) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(REPORT_TIMEOUT, reported).await.is_err() {
            tracing::warn!("no API server has confirmed the shutdown: the node may count as lost");
        }

        if keeps_layers {
            let host = self.host.clone();
            let noted = spawn_blocking(move || note_shutdown(&host.paths, &host.node.machine.info.boot_id)).await;
            if let Ok(Err(error)) = noted {
                tracing::warn!(
                    error = crate::report::chain(&error),
                    "Compose services start with new files after the reboot"
                );
            }
        }
    }

    /// Stops the selected pods within `period_ms`, and waits for their processes to exit. Gives up a few seconds after
    /// the period is over.
    async fn stop_pods(&self, period_ms: u64, selects: impl Fn(&Pod) -> bool) {
        let deadline_ms = boot_ms().saturating_add(period_ms);
        let mut left = self.pods.shut_down(deadline_ms, selects);
        loop {
            // A pod without an entry in `states` was already removed.
            left.retain(|uid| self.host.states.get(uid).is_some_and(|state| !state.is_stopped));
            if left.is_empty() {
                return;
            }
            if boot_ms() > deadline_ms.saturating_add(MINIMUM_GRACE_MS + CLEAN_UP_MS) {
                return tracing::warn!(pods = ?left, "these pods have not ended in time: the shutdown goes on");
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
