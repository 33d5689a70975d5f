//! Runs the probes from the pod network, which find what blocks the traffic of pods.

use std::sync::Arc;
use std::time::Duration;

use minipod_diagnosis::network::condition_message;
use minipod_proto::v1::{NodeWarnings, PodPathFailure};
use tokio::time::{Instant, sleep_until};

use super::NodeNetwork;
use crate::net::{Network, PodProbeReport, PodProber, Reachability};
use crate::report::chain;

/// The time from the start of one round of probes to the next.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// Tests cannot shorten that time below this. It is also the delay of the first round, which lets pods start first.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

impl NodeNetwork {
    /// Probes periodically, and calls `report` after each round. `reported` is the last failure from an earlier run of
    /// the agent. `haste` divides the interval. Returns only when the runtime shuts down.
    pub async fn run_pod_probes(&self, reported: Option<PodPathFailure>, haste: u32, report: impl Fn(PodProbeReport)) {
        let interval = (PROBE_EVERY / haste.max(1)).max(MIN_INTERVAL);
        let mut prober = PodProber::new(reported);
        let mut last_error = None;
        let mut due = Instant::now() + MIN_INTERVAL;
        loop {
            sleep_until(due).await;
            let Some(network) = self.now() else {
                due = Instant::now() + MIN_INTERVAL;
                continue;
            };

            due = Instant::now() + interval;
            let probed = Arc::clone(&network);
            let round = move || (prober.probe(&probed, minipod_clock::now().into()), prober);
            let Ok((outcome, returned)) = tokio::task::spawn_blocking(round).await else { return };
            prober = returned;

            let error = outcome.as_ref().err().map(|error| chain(error));
            if let Some(error) = error.as_ref().filter(|error| last_error.as_ref() != Some(*error)) {
                tracing::warn!(error, "it is not known whether a firewall blocks pods");
            }
            last_error = error;

            let Ok(results) = outcome else { continue };
            let needs_repair = results.needs_repair;
            report(results);
            if needs_repair {
                self.perform(network, Network::repair).await;
            }
        }
    }

    /// As [`NodeNetwork::reachability`], but also broken if the probes show that the node's pods cannot work.
    #[must_use]
    pub fn reachability_with(&self, warnings: Option<&NodeWarnings>) -> Reachability {
        let blocked = warnings.and_then(|warnings| condition_message(warnings.pod_path.as_ref()?));
        match (self.reachability(), blocked) {
            (Reachability::Unknown | Reachability::Complete, Some(why)) => Reachability::broken_locally(why),
            (reachability, _) => reachability,
        }
    }
}
