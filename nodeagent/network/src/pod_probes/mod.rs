//! Probes the network the way pods use it, from a namespace on the bridge: the node's DNS server, the API, the node's
//! own pod network, and the same namespace on a few other nodes. This finds any firewall that blocks pods.
//!
//! A node that does not respond may be down, or have no such namespace. The API server tells these cases apart, because
//! both ends report a broken path.
//!
//! | module | purpose |
//! |---|---|
//! | `namespace` | creates the namespace |
//! | `exchange` | sends probes, and responds to them |
//! | `tracker` | chooses the nodes to probe, and counts failures |

mod exchange;
mod namespace;
#[cfg(test)]
mod tests;
mod tracker;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;

use minipod_proto::v1::{BlockedPort, PodPathFailure, Time};

use self::exchange::{Responder, Target};
pub(crate) use self::namespace::veth_name;
pub(crate) use self::tracker::neighbours;
use self::tracker::{FailureTracker, PeerResult, Round};
use crate::blocked_ports::BlockedPortMonitor;
use crate::host_firewall::detection::{FirewallSummary, Hook, HostFirewalls, Opening, Suspicion};
use crate::{ApiForward, Cidr, DNS_PORT, NAMESERVER, NetConfig, NetError, Netns, Network, OtherNode};

/// While the API responds, only one round in this many probes it. All nodes share the API servers.
const ROUNDS_PER_API_PROBE: u64 = 6;
/// One round in this many reads the machine's firewall rules.
const ROUNDS_PER_FIREWALL_SCAN: u64 = 12;

/// The state of the [`Network`] that a round needs.
#[derive(Debug)]
pub(crate) struct ProbeInputs<'a> {
    pub(crate) config: &'a NetConfig,
    pub(crate) cluster: Option<Cidr>,
    pub(crate) api: Option<ApiForward>,
    /// The nodes to probe. `None` while the other nodes are not known.
    pub(crate) peers: Option<Vec<OtherNode>>,
}

/// The results of the probes so far.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodProbeReport {
    /// What has failed for several rounds. It changes only when the failure does.
    pub failure: Option<PodPathFailure>,
    /// The machine's own firewall.
    pub host_firewall: FirewallSummary,
    /// The ports at which it refuses outside clients.
    pub blocked_ports: Vec<BlockedPort>,
    /// Whether probes have begun to fail. [`Network::repair`] may help before the failure is reported.
    pub needs_repair: bool,
}

#[derive(Debug)]
struct ProbeNamespace {
    pod_cidr: Cidr,
    netns: Netns,
    responder: Responder,
}

/// Probes one node's pod network, and responds to the probes of other nodes until it is dropped.
#[derive(Debug, Default)]
pub struct PodProber {
    namespace: Option<ProbeNamespace>,
    tracker: FailureTracker,
    firewalls: HostFirewalls,
    ports: BlockedPortMonitor,
    reported: Option<PodPathFailure>,
    rounds: u64,
}

impl PodProber {
    /// Creates no namespace yet. `reported` is the last failure from an earlier run of the agent.
    #[must_use]
    pub fn new(reported: Option<PodPathFailure>) -> Self {
        let tracker = reported.as_ref().map(FailureTracker::resume).unwrap_or_default();
        Self { tracker, reported, ..Self::default() }
    }

    /// Runs one round of probes. Blocks for about two seconds for each kind of target that does not respond.
    ///
    /// # Errors
    /// When the namespace cannot be created or entered. The round does not count then.
    pub fn probe(&mut self, network: &Network, now: Time) -> Result<PodProbeReport, NetError> {
        let inputs = network.probe_inputs();
        let is_api_due = self.rounds.is_multiple_of(ROUNDS_PER_API_PROBE) || self.tracker.doubts_api();
        let api = if is_api_due { inputs.api } else { None };
        let round = self.attach(inputs.config)?.run_round(inputs.peers.as_deref(), api).map_err(NetError::PodProbe)?;
        let needs_repair = self.tracker.record(round);

        let mut failure = self.tracker.failure();
        let before = self.reported.take().unwrap_or_default();
        let is_new = failure.as_ref().is_some_and(|failure| tracker::has_grown(failure, &before));
        let has_recovered = failure.is_none() && before != PodPathFailure::default();
        if is_new || has_recovered || needs_repair || self.rounds.is_multiple_of(ROUNDS_PER_FIREWALL_SCAN) {
            self.firewalls = HostFirewalls::find(&inputs.config.bridge);
        }
        if let Some(failure) = &mut failure {
            let Suspicion { cause, fix } = self.suspect(failure, &inputs, network);
            failure.cause = cause;
            failure.fix = fix;
            failure.since = if is_new { Some(now) } else { before.since };
        }

        self.rounds += 1;
        self.reported.clone_from(&failure);
        let mut host_firewall = self.firewalls.summary();
        host_firewall.filters_forwarded_ports |= network.screens_clients() && !host_firewall.name.is_empty();
        let blocked_ports = self.ports.check(network, &inputs.config.bridge, now);
        Ok(PodProbeReport { failure, host_firewall, blocked_ports, needs_repair })
    }

    /// Returns the namespace. Replaces it if the node's pod CIDR has changed, or if its veth was removed.
    fn attach(&mut self, config: &NetConfig) -> Result<&ProbeNamespace, NetError> {
        let existing = self.namespace.take();
        let usable =
            existing.filter(|attached| attached.pod_cidr == config.pod_cidr && namespace::is_attached(&config.bridge));
        if let Some(usable) = usable {
            return Ok(self.namespace.insert(usable));
        }

        let netns = namespace::create(config)?;
        let responder = Responder::start(&netns, namespace::address(config.pod_cidr)).map_err(NetError::PodProbe)?;
        Ok(self.namespace.insert(ProbeNamespace { pod_cidr: config.pod_cidr, netns, responder }))
    }

    fn suspect(&self, failure: &PodPathFailure, inputs: &ProbeInputs<'_>, network: &Network) -> Suspicion {
        let pods = Opening::Pods {
            bridge: &inputs.config.bridge,
            cluster: inputs.cluster.unwrap_or(inputs.config.pod_cidr),
            api_port: inputs.api.map(|api| api.server.port()),
        };
        match (failure.lacks_dns, failure.lacks_own_pods) {
            (true, false) => self.firewalls.suspect(&[Hook::Input], pods),
            (false, true) => self.firewalls.suspect(&[Hook::Forward], pods),
            (true, true) => self.firewalls.suspect(&[Hook::Input, Hook::Forward], pods),
            (false, false) if failure.lacks_api => self.firewalls.suspect(&[Hook::Input, Hook::Forward], pods),
            (false, false) => match network.failing_port() {
                Some(port) => self.firewalls.suspect(&[Hook::Input], Opening::Port(port)),
                None => self.firewalls.suspect(&[Hook::Forward], pods),
            },
        }
    }
}

impl ProbeNamespace {
    fn run_round(&self, peers: Option<&[OtherNode]>, api: Option<ApiForward>) -> io::Result<Round> {
        let own = namespace::address(self.pod_cidr);
        let dns = Target::Dns(SocketAddrV4::new(NAMESERVER, 53));
        let addresses = || peers.into_iter().flatten().map(|peer| namespace::address(peer.pod_cidr));
        let targets: BTreeSet<Target> = addresses().chain([own]).map(Target::Namespace).chain([dns]).collect();

        let (failed, missed_api) = self
            .netns
            .run(|| (exchange::unresponsive(own, targets), api.filter(|api| !exchange::connects(api.service))))?;
        let failed = failed?;
        let heard = self.responder.take_heard(addresses());
        let result_of = |peer: &OtherNode| {
            let address = namespace::address(peer.pod_cidr);
            let has_responded = !failed.contains(&Target::Namespace(address));
            (peer.name.clone(), PeerResult { has_responded, was_heard: heard.contains(&address) })
        };

        // A server that does not respond to the host either is down, which is not a failure of the pod network.
        let dns_server = Target::Dns(SocketAddrV4::new(self.pod_cidr.gateway(), DNS_PORT));
        Ok(Round {
            has_dns_failed: failed.contains(&dns) && exchange::unresponsive(own, [dns_server].into())?.is_empty(),
            has_api_failed: missed_api.is_some_and(|api| exchange::connects(api.service)),
            has_own_failed: failed.contains(&Target::Namespace(own)),
            peers: peers.map(|peers| peers.iter().map(result_of).collect()),
        })
    }
}
