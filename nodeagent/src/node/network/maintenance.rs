//! Maintains the pod network: repairs what other software has changed, probes the other nodes, tracks the WireGuard
//! paths (connections) to them, and records the results for the node's status.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::NodeNetwork;
use crate::net::encryption::{EncryptionReport, Stage};
use crate::net::{NetError, Network, NetworkChanges, Reachability};
use crate::node::encryption::ReportUrgency;
use crate::node::lock;
use crate::node::problems::Subsystem;
use crate::report::chain;

/// How often the agent repairs routes and firewall rules. A firewall service that reloads its rules deletes the agent's
/// rules, and a node that could not be reached may be reachable now.
pub(super) const REPAIR_EVERY: Duration = Duration::from_secs(30);
/// The repair interval while the firewall rules or the WireGuard device are failing.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// How often the agent checks that its firewall rules exist. Without them, NetworkPolicies do not hold, published ports
/// are closed, and unencrypted packets reach its pods.
pub(in crate::node) const CHECK_RULES_EVERY: Duration = Duration::from_secs(1);
/// The agent waits this long after a change of network interfaces (links) or routes, because more changes follow: an
/// interface that comes up gets its address and its routes.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How often to probe the other nodes while the agent does not know yet how it can reach some of them.
const FAST_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often to probe the other nodes otherwise.
const SLOW_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// How long to delay a node status update if only the paths to other nodes have changed.
const PATHS_BASE_DELAY: Duration = Duration::from_millis(500);
/// The additional delay per peer node.
const PATHS_DELAY_PER_NODE: Duration = Duration::from_millis(10);

impl NodeNetwork {
    /// Runs `work`, which changes the routes, and records its result and the network's new state.
    pub(super) async fn perform(
        &self,
        network: Arc<Network>,
        work: impl FnOnce(&Network) -> Result<(), NetError> + Send + 'static,
    ) {
        let done = tokio::task::spawn_blocking(move || (work(&network), network)).await;
        // An error means that the agent is shutting down.
        let Ok((outcome, network)) = done else { return };
        self.record_routes_outcome(outcome);
        self.observe(network).await;
    }

    /// Takes the WireGuard device down while the API server rejects this machine as the copy of a node, or brings it
    /// back.
    pub async fn set_duplicate(&self, is_duplicate: bool) {
        let Some(network) = self.now() else { return };
        if check_blocking(&network, Network::is_duplicate).await != is_duplicate {
            self.perform(network, move |network| network.set_duplicate(is_duplicate)).await;
        }
    }

    /// Records whether other nodes can be reached, and the encryption state.
    pub(super) async fn observe(&self, network: Arc<Network>) {
        let _in_order = self.observing.lock().await;
        let read = tokio::task::spawn_blocking(move || (network.reachability(), network.encryption())).await;

        // An error means that the agent is shutting down.
        let Ok((reachability, report)) = read else { return };
        self.record_encryption(report);
        let before = std::mem::replace(&mut *lock(&self.reachability), reachability.clone());
        if before != reachability {
            if let Reachability::Broken { why, .. } = &reachability {
                tracing::warn!(why, "pods of other nodes cannot be reached");
            }
            // The paths explain the node's network condition, so the status shows both together.
            lock(&self.encryption).show_latest();
            self.changed.notify_one();
        }
    }

    pub(super) fn record_encryption(&self, report: EncryptionReport) {
        let is_needed = report.wanted >= Stage::Sending;

        // Recording a success while encryption is off would delay the report of the first failure.
        if is_needed || self.problems.fails(Subsystem::Encryption) {
            self.problems
                .record(Subsystem::Encryption, report.problem.clone().filter(|_| is_needed).map_or(Ok(()), Err));
        }

        let mut reports = lock(&self.encryption);
        if report.problem.is_some() && reports.latest.problem.is_none() {
            self.config.paths_changed.notify_one();
        }

        match reports.record(report) {
            ReportUrgency::Now if reports.show_latest() => self.changed.notify_one(),
            ReportUrgency::Later => self.paths_waiting.notify_one(),
            _ => {}
        }
    }

    /// The encryption state for the node's status.
    #[must_use]
    pub fn encryption(&self) -> EncryptionReport {
        lock(&self.encryption).shown.clone()
    }

    /// How often this agent has replaced a `wireguard-go` that did not respond.
    #[must_use]
    pub fn wireguard_replacements(&self) -> u64 {
        lock(&self.encryption).latest.replacements
    }

    /// Adapts the routes and the node's status to changed paths, and retries a failed WireGuard device. Never returns.
    pub async fn run_path_updates(&self) {
        let routes = async {
            loop {
                let has_problem = lock(&self.encryption).latest.problem.is_some();
                // Both arms are cancel safe: `Notify` stores a permit.
                tokio::select! {
                    () = self.config.paths_changed.notified() => sleep(DEBOUNCE).await,
                    () = sleep(RETRY_EVERY), if has_problem => {}
                }

                let Some(network) = self.now() else { continue };
                if check_blocking(&network, Network::needs_update).await {
                    self.perform(network, Network::restore_routes).await;
                } else {
                    self.observe(network).await;
                }
            }
        };

        let status = async {
            loop {
                self.paths_waiting.notified().await;
                let count = lock(&self.nodes).as_ref().map_or(0, |others| others.nodes.len());
                sleep(PATHS_BASE_DELAY + PATHS_DELAY_PER_NODE * u32::try_from(count).unwrap_or(u32::MAX)).await;
                if lock(&self.encryption).show_latest() {
                    self.changed.notify_one();
                }
            }
        };
        tokio::select! {
            () = routes => {}
            () = status => {}
        }
    }

    /// Repairs routes and firewall rules that other software has changed. Never returns. The kernel removes routes
    /// together with their link, so the agent restores routes immediately. The agent checks everything else at regular
    /// intervals.
    pub async fn run_repairs(&self) {
        tokio::join!(self.run_repairs_every(REPAIR_EVERY), self.run_rule_checks(), self.run_range_changes());
    }

    /// Switches to a new pod CIDR as soon as the pods of the old one are gone. Until then, other nodes do not reach
    /// this one, so it may never get the new pod that would cause the switch.
    async fn run_range_changes(&self) {
        loop {
            self.next_waiting.notified().await;
            sleep(CHECK_RULES_EVERY).await;

            let mut next = self.next.lock().await;
            let Some(ranges) = *next else { continue };
            if let Some(network) = self.now()
                && !check_blocking(&network, Network::is_unused).await
            {
                self.next_waiting.notify_one();
            } else if let Err(error) = self.change(&mut next, ranges).await {
                tracing::warn!(error, "the node does not use its new pod CIDR yet");
                self.next_waiting.notify_one();
            }
        }
    }

    /// Waits until a check finds the node's main table deleted, which a firewall's reload does to all tables. Only one
    /// task may wait. Cancel safe.
    pub async fn rules_lost(&self) {
        self.rules_lost.notified().await;
    }

    pub(super) async fn run_rule_checks(&self) {
        loop {
            sleep(CHECK_RULES_EVERY).await;
            let Some(network) = self.now() else { continue };
            if check_blocking(&network, Network::has_lost_rules).await {
                self.rules_lost.notify_one();
                self.repair().await;
                if self.problems.fails(Subsystem::Firewall) {
                    sleep(RETRY_EVERY).await;
                }
            }
        }
    }

    pub(super) async fn run_repairs_every(&self, interval: Duration) {
        let mut repaired = Instant::now();
        let mut changes = NetworkChanges::listen().map_err(|error| {
            tracing::warn!(%error, "changes of links and routes are seen late");
        });
        loop {
            let change = async {
                match &mut changes {
                    Ok(changes) => changes.next().await,
                    Err(()) => std::future::pending().await,
                }
            };

            // The deadline is fixed, so that link changes cannot postpone the repair.
            let due = repaired + if self.problems.fails(Subsystem::Firewall) { RETRY_EVERY } else { interval };
            if let Ok(outcome) = timeout_at(due, change).await {
                if let Err(error) = outcome {
                    tracing::warn!(%error, "changes of links and routes are seen late");
                    changes = Err(());
                }
                sleep(DEBOUNCE).await;
                if let Ok(changes) = &mut changes {
                    changes.skip();
                }
            }

            if Instant::now() >= due {
                self.repair().await;
                repaired = Instant::now();
            } else if let Some(network) = self.now() {
                self.perform(network, Network::restore_routes).await;
            }
        }
    }

    async fn repair(&self) {
        let Some(network) = self.now() else { return };
        self.perform(Arc::clone(&network), Network::repair).await;
        // The network's lock may be held while nft runs. An error means that the agent is shutting down.
        if let Ok(outcome) = tokio::task::spawn_blocking(move || network.rules_outcome()).await {
            self.problems.record(Subsystem::Firewall, outcome);
        }
    }

    /// Probes the other nodes periodically. Never returns.
    pub async fn run_node_probes(&self) {
        loop {
            sleep(FAST_PROBE_INTERVAL).await;
            let Some(network) = self.now() else { continue };
            let prober = Arc::clone(&network);
            let is_undecided = match tokio::task::spawn_blocking(move || prober.probe_nodes()).await {
                Ok(Ok(probe)) => {
                    if probe.has_new_paths {
                        self.perform(network, Network::restore_routes).await;
                    } else {
                        self.observe(network).await;
                    }
                    probe.is_undecided
                }
                Ok(Err(error)) => {
                    tracing::warn!(error = chain(&error), "it is not known whether pods reach other nodes");
                    false
                }
                // The agent is shutting down.
                Err(_) => false,
            };
            if !is_undecided {
                // Cancel safe: `Notify` stores a permit. After the timeout the next probe runs even if no node has
                // changed.
                let _ = timeout(SLOW_PROBE_INTERVAL, self.nodes_changed.notified()).await;
            }
        }
    }

    /// Records the result of a route update. Logs a failure once when it starts, and once when it is resolved.
    fn record_routes_outcome(&self, outcome: Result<(), NetError>) {
        let now = outcome.err().map(|error| chain(&error)).unwrap_or_default();
        let before = std::mem::replace(&mut *lock(&self.route_problem), now.clone());
        if before != now {
            self.changed.notify_one();
        }

        match (before == now, now.is_empty()) {
            (true, _) => {}
            (false, true) => tracing::info!("the pods of all other nodes have a route again"),
            (false, false) => tracing::warn!(error = now, "pods of other nodes cannot be reached"),
        }
    }
}

/// Runs a check that may block. Returns `false` if the agent is shutting down.
async fn check_blocking(network: &Arc<Network>, predicate: fn(&Network) -> bool) -> bool {
    let network = Arc::clone(network);
    tokio::task::spawn_blocking(move || predicate(&network)).await.unwrap_or_default()
}
