//! Follows the removal of a deleted pod from its Services, first on this node and then on all others.
//! [`crate::pod::plan::drain`] decides how long that delays the stop signal.

use std::sync::Arc;
use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::v1::AwaitRoutingRequest;
use minipod_proto::v1::routing_client::RoutingClient;
use tokio::task::JoinSet;

use super::Worker;
use crate::pod::host::PodHost;
use crate::pod::plan::drain::DrainProgress;

/// How often a draining pod checks its progress.
const CHECK_MS: u64 = 100;
/// How long to wait for a session, if the agent is between two API servers.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a draining pod.
pub(super) struct PodDrain {
    progress: DrainProgress,
    /// The keys of the headless Services that have listed the pod.
    headless_services: Vec<String>,
    /// The keys of the pod's Services that forward all ports. Every Compose service has one, so they delay the stop
    /// signal only if another pod can take the connections.
    lasting_services: Vec<String>,
    /// Runs [`await_other_nodes`].
    request: JoinSet<bool>,
}

impl Worker {
    /// Starts to drain the pod if it is an endpoint. Returns the longest drain time.
    pub(super) fn begin_drain(&mut self, grace_ms: u64) -> u64 {
        let ip = &self.pod.status().pod_ip;
        let proxying = self.host.services.proxying_to(ip);
        let is_proxied = proxying.iter().any(|service| !service.forwards_all_ports);
        let lasting = proxying.iter().filter(|service| service.forwards_all_ports);
        let lasting_services = lasting.map(|service| service.key.clone()).collect();

        // The node's address may be listed for another pod.
        let headless_services = if self.spec.host_network {
            Vec::new()
        } else {
            self.host.services.headless_services_of(self.pod.namespace(), ip)
        };
        if proxying.is_empty() && headless_services.is_empty() {
            return 0;
        }

        let progress = DrainProgress { is_proxied, ..DrainProgress::default() };
        self.drain =
            Some(Box::new(PodDrain { progress, headless_services, lasting_services, request: JoinSet::new() }));
        progress.length_ms(grace_ms)
    }

    /// Updates the drain time. Returns the time of the next check, or `None` if the pod does not drain any more.
    pub(super) fn keep_draining(&mut self, now_ms: u64) -> Option<u64> {
        let mut drain = self.drain.take()?;
        // A second deletion with a shorter grace period ends the drain.
        let deletion = self.spec.deletion.as_mut().filter(|deletion| deletion.drain_ms > 0)?;
        let passed_ms = now_ms.saturating_sub(deletion.since_ms);
        drain.observe(&self.host, &self.pod.status().pod_ip, passed_ms);

        let until_shutdown_ms = self.spec.shutdown_ms.unwrap_or(u64::MAX).saturating_sub(deletion.since_ms);
        deletion.drain_ms = drain.progress.length_ms(deletion.grace_ms.min(until_shutdown_ms));
        if passed_ms >= deletion.drain_ms {
            return None;
        }

        if drain.progress.removed_ms.is_some() && drain.progress.responded_ms.is_none() && drain.request.is_empty() {
            drain.request.spawn(await_other_nodes(Arc::clone(&self.host)));
        }

        self.drain = Some(drain);
        Some(now_ms + CHECK_MS)
    }
}

impl PodDrain {
    fn observe(&mut self, host: &PodHost, ip: &str, passed_ms: u64) {
        let services = &host.services;
        if self.progress.removed_ms.is_none()
            && !services.is_endpoint(ip, false)
            && !services.has_ready_endpoint(&self.headless_services, |address| address == ip)
        {
            self.progress.removed_ms = Some(passed_ms);
        }

        self.progress.is_proxied |= services.has_ready_endpoint(&self.lasting_services, |address| address != ip);
        self.progress.has_dns_alternative =
            services.has_ready_endpoint(&self.headless_services, |address| address != ip);

        if let Some(outcome) = self.request.try_join_next() {
            self.progress.responded_ms = Some(passed_ms);
            self.progress.is_confirmed = outcome.unwrap_or(false);
        }
    }
}

/// Waits until the ready nodes have the endpoints that this node has. Returns whether all of them have confirmed that.
async fn await_other_nodes(host: Arc<PodHost>) -> bool {
    let Ok(Some(channel)) = tokio::time::timeout(SESSION_TIMEOUT, host.tokens.connection()).await else { return false };

    let request = AwaitRoutingRequest { node: host.node.name.clone() };
    match RoutingClient::new(channel).await_loaded(request).await {
        Ok(_) => true,
        Err(status) => {
            tracing::debug!(%status, "the other nodes have not confirmed the removal of an endpoint");
            false
        }
    }
}
