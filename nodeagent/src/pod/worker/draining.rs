//! Follows the removal of a deleted or restarting pod from its Services, first on this node and then on all others.
//! [`crate::pod::plan::drain`] decides how long that delays the stop signal.

use std::sync::Arc;
use std::time::Duration;

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::Resource;
use minipod_proto::v1::AwaitRoutingRequest;
use minipod_proto::v1::routing_client::RoutingClient;
use tokio::task::JoinSet;

use super::Worker;
use crate::clock::boot_ms;
use crate::pod::execute::listener::may_have_client;
use crate::pod::host::PodHost;
use crate::pod::plan::drain::DrainProgress;

/// How often a draining pod checks its progress.
const CHECK_MS: u64 = 100;
/// The interval while it awaits a result, during the first [`QUICK_CHECKS_MS`]. Clients may be waiting for its successor.
const QUICK_CHECK_MS: u64 = 20;
const QUICK_CHECKS_MS: u64 = 1_000;
/// How long to wait for a session, if the agent is between two API servers.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest drain before a restart. The pod may remain an endpoint: it does not depend on every injected sidecar.
const LONGEST_RESTART_DRAIN_MS: u64 = 3_000;

/// The state of a draining pod.
#[derive(Default)]
pub(super) struct PodDrain {
    progress: DrainProgress,
    /// The keys of the headless Services that have listed the pod.
    headless_services: Vec<String>,
    /// The keys of the pod's Services that forward all ports. Every Compose service has one, so they delay the stop
    /// signal only if the connections can go to another pod, or wait for one.
    lasting_services: Vec<String>,
    /// Runs [`await_other_nodes`].
    request: JoinSet<bool>,
    /// Finds out whether the pod may still have a client.
    client_check: JoinSet<bool>,
    /// `None`: the pod is deleted.
    restart: Option<Restart>,
}

/// A user's request to restart a container.
#[derive(Clone, Copy)]
struct Restart {
    since_ms: u64,
    grace_ms: u64,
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

        self.record_listener_for_successor(proxying.iter().map(|service| service.key.clone()).collect());

        let progress = DrainProgress { is_proxied, ..DrainProgress::default() };
        self.drain = Some(Box::new(PodDrain { progress, headless_services, lasting_services, ..PodDrain::default() }));
        progress.length_ms(grace_ms)
    }

    /// Starts to drain a ready pod, one of whose containers is about to restart.
    pub(super) fn begin_restart_drain(&mut self, grace_ms: u64) {
        if self.drain.is_some() || !self.pod.condition_true("Ready") {
            return;
        }

        self.begin_drain(grace_ms);
        if let Some(drain) = &mut self.drain {
            drain.restart = Some(Restart { since_ms: boot_ms(), grace_ms });
        }
    }

    /// Updates the drain time. Returns the time of the next check, or `None` if the pod does not drain any more.
    pub(super) fn keep_draining(&mut self, now_ms: u64) -> Option<u64> {
        let mut drain = self.drain.take()?;
        let since_ms = match drain.restart {
            Some(restart) => restart.since_ms,
            // A second deletion with a shorter grace period ends the drain.
            None => self.spec.deletion.filter(|deletion| deletion.drain_ms > 0)?.since_ms,
        };
        let passed_ms = now_ms.saturating_sub(since_ms);
        drain.observe(&self.host, &self.pod.status().pod_ip, passed_ms);

        let length_ms = if let Some(restart) = drain.restart {
            drain.progress.length_ms(restart.grace_ms).min(LONGEST_RESTART_DRAIN_MS)
        } else {
            let deletion = self.spec.deletion.as_mut()?;
            let until_shutdown_ms = self.spec.shutdown_ms.unwrap_or(u64::MAX).saturating_sub(since_ms);
            deletion.drain_ms = drain.progress.length_ms(deletion.grace_ms.min(until_shutdown_ms));
            deletion.drain_ms
        };
        if passed_ms >= length_ms {
            return None;
        }

        if drain.progress.removed_ms.is_some() && drain.progress.responded_ms.is_none() && drain.request.is_empty() {
            drain.request.spawn(await_other_nodes(Arc::clone(&self.host)));
        }

        if drain.progress.waits_for_clients(passed_ms) && drain.client_check.is_empty() {
            drain.client_check.spawn_blocking(self.client_check());
        }

        let is_awaiting = !drain.request.is_empty() || !drain.client_check.is_empty();
        self.drain = Some(drain);
        Some(now_ms + if is_awaiting && passed_ms < QUICK_CHECKS_MS { QUICK_CHECK_MS } else { CHECK_MS })
    }

    fn client_check(&self) -> impl FnOnce() -> bool + use<> {
        let host = Arc::clone(&self.host);
        let uid = self.uid.clone();
        let runs = Vec::from_iter(self.pod.spec().containers.iter().map(|own| self.run_cgroup_name(&own.name)));

        move || {
            let Ok(cgroups) = Cgroups::detect() else { return true };
            let pod_cgroup = cgroups.pod(host.cgroup_root(), &uid.0);
            runs.iter().flat_map(|run| pod_cgroup.child(run).processes()).next().is_none_or(may_have_client)
        }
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
        self.progress.is_proxied |= services.has_gap(&self.lasting_services);
        self.progress.has_dns_alternative =
            services.has_ready_endpoint(&self.headless_services, |address| address != ip);

        if let Some(outcome) = self.request.try_join_next() {
            self.progress.responded_ms = Some(passed_ms);
            self.progress.is_confirmed = outcome.unwrap_or(false);
        }
        if let Some(Ok(false)) = self.client_check.try_join_next() {
            self.progress.idle_ms = Some(passed_ms);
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
