//! Manages this node's pod network. It sets up ("opens") the network with the pod CIDR that the API server assigns. It
//! also applies the list of other nodes and the encryption *stage*, the step of the cluster's WireGuard rollout: Off,
//! Prepared, Sending or On. `maintenance.rs` repairs and probes the network, and `pod_probes.rs` probes it the way
//! pods use it.

mod maintenance;
mod pod_probes;
#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::ip;
use minipod_fs::replace::Fsync;
use minipod_scrub::protected::ProtectedFile;
use tokio::sync::{Notify, watch};

pub(super) use self::maintenance::CHECK_RULES_EVERY;
use super::encryption::{DebouncedReport, translated_address};
use super::lock;
use super::problems::{ReadinessProblems, Subsystem};
use crate::net::encryption::{Peer, Stage};
use crate::net::{ApiForward, Cidr, Ipv6Report, NetConfig, NetError, Network, OtherNode, Reachability};
use crate::report::chain;

/// How long a new pod waits until the agent knows the node's pod CIDR. The API server sends it at the first
/// registration, which normally takes less time than this.
const POD_CIDR_TIMEOUT: Duration = Duration::from_secs(5);

/// The other nodes, as received from an API server.
#[derive(Debug, Clone, Default)]
pub struct OtherNodes {
    /// The cluster's stage. `None` if the API server does not support stages. The node then keeps its stage and its
    /// peers.
    pub stage: Option<Stage>,
    /// All other nodes.
    pub nodes: Vec<OtherNode>,
    /// The nodes that have a WireGuard key. Empty in the Off stage.
    pub peers: Vec<Peer>,
    /// The owner of each virtual IP, or an empty string. The map is empty in the Off stage.
    pub vip_owners: BTreeMap<Ipv4Addr, String>,
}

/// The address ranges that the cluster assigns to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodCidrs {
    /// The node's pod CIDR.
    pub node: Cidr,
    /// The CIDR of all pods in the cluster. `None` if it is unknown.
    pub cluster: Option<Cidr>,
}

impl PodCidrs {
    /// Reads the ranges from the API server's response. An empty `cluster` means that the API server has sent no
    /// cluster CIDR.
    ///
    /// # Errors
    /// When `node`, or a `cluster` that is not empty, is not a valid CIDR.
    pub fn parse(node: &str, cluster: &str) -> Result<Self, NetError> {
        let cluster = if cluster.is_empty() { None } else { Some(cluster.parse()?) };
        Ok(Self { node: node.parse()?, cluster })
    }

    fn decode(file: &[u8]) -> Option<Self> {
        str::from_utf8(file).ok()?.parse().ok()
    }
}

/// The format on disk: one range per line.
impl fmt::Display for PodCidrs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.node)?;
        self.cluster.map_or(Ok(()), |cluster| writeln!(f, "{cluster}"))
    }
}

impl FromStr for PodCidrs {
    type Err = NetError;

    fn from_str(text: &str) -> Result<Self, NetError> {
        let mut lines = text.lines();
        Self::parse(lines.next().unwrap_or_default(), lines.next().unwrap_or_default())
    }
}

/// The pod network of this node.
#[derive(Debug)]
pub struct NodeNetwork {
    /// The problems that keep the node from being ready. The other parts of the node record theirs here too.
    pub problems: ReadinessProblems,
    /// The network's settings. The ranges in it are not used.
    config: NetConfig,
    /// The file in which the ranges are saved. So after a restart of the agent, pods can start without an API server.
    file: ProtectedFile,
    now: watch::Sender<Option<(Cidr, Arc<Network>)>>,
    /// The node's next ranges. They replace the current ranges when no pod has an address in the current pod CIDR any
    /// more. The lock is held while the ranges change, so that two networks are never open at the same time: each would
    /// know only the addresses and ports of its own pods.
    next: tokio::sync::Mutex<Option<PodCidrs>>,
    /// Notified when `next` is set.
    next_waiting: Notify,
    /// The address that other nodes use for this node.
    node_ip: Mutex<Option<IpAddr>>,
    /// The rule that forwards the API calls of pods to one API server.
    api: Mutex<Option<ApiForward>>,
    /// The routes to the other nodes. They are kept so that a network that is opened later gets them too.
    nodes: Mutex<Option<Arc<OtherNodes>>>,
    /// The last stage that an API server has sent.
    stage: Mutex<Option<Stage>>,
    /// The present value of [`NetConfig::screens_clients`].
    screens_clients: Mutex<bool>,
    /// This node's source address as seen by the API server, if it is not a local address.
    seen_address: Mutex<Option<IpAddr>>,
    encryption: Mutex<DebouncedReport>,
    ipv6: Mutex<Ipv6Report>,
    rules_lost: Notify,
    /// Held from reading the network's state until it is recorded, so that an older state cannot replace a newer one.
    observing: tokio::sync::Mutex<()>,
    /// Notified when a change in the paths to other nodes is waiting to be reported.
    paths_waiting: Notify,
    /// The error from the last route update. Empty if it succeeded.
    route_problem: Mutex<String>,
    /// Why the network could not be opened. Empty if there was no error.
    open_problem: Mutex<String>,
    /// The result of the last probes of other nodes.
    reachability: Mutex<Reachability>,
    /// Notified when the state of the network has changed, so that the agent reports the node's status.
    changed: Notify,
    /// Notified when the list of other nodes has changed.
    nodes_changed: Notify,
}

impl NodeNetwork {
    /// Does not open the network yet. `file` is the file in which the ranges are saved. The ranges in `config` are not
    /// used.
    #[must_use]
    pub fn new(config: NetConfig, file: PathBuf) -> Self {
        Self {
            problems: ReadinessProblems::default(),
            node_ip: Mutex::new(config.node_ip),
            api: Mutex::new(config.api),
            config,
            file: ProtectedFile::new(file)
                .with_fsync(Fsync::Nothing)
                .validated_by(|bytes| PodCidrs::decode(bytes).is_some())
                .editable(),
            now: watch::Sender::new(None),
            next: tokio::sync::Mutex::default(),
            next_waiting: Notify::new(),
            nodes: Mutex::default(),
            stage: Mutex::default(),
            screens_clients: Mutex::default(),
            seen_address: Mutex::default(),
            encryption: Mutex::default(),
            ipv6: Mutex::default(),
            rules_lost: Notify::new(),
            observing: tokio::sync::Mutex::default(),
            paths_waiting: Notify::new(),
            route_problem: Mutex::default(),
            open_problem: Mutex::default(),
            reachability: Mutex::new(Reachability::Unknown),
            changed: Notify::new(),
            nodes_changed: Notify::new(),
        }
    }

    /// The network, if it is open.
    #[must_use]
    pub fn now(&self) -> Option<Arc<Network>> {
        self.now.borrow().as_ref().map(|(_, network)| network.clone())
    }

    /// Whether the network is open and, in an encrypted cluster, knows the keys of the other nodes.
    #[must_use]
    pub fn is_set_up(&self) -> bool {
        self.now().is_some() && lock(&self.encryption).without_peers.is_none_or(|stage| stage < Stage::Sending)
    }

    /// The network for a pod's sandbox. A pod that has an address keeps it in its next sandbox, even if new pods must
    /// wait for another range.
    ///
    /// # Errors
    /// As [`NodeNetwork::for_new_pod`].
    pub async fn for_pod(&self, uid: &str) -> Result<Arc<Network>, String> {
        match self.now().filter(|network| network.address(uid).is_some()) {
            Some(network) => Ok(network),
            None => self.for_new_pod().await,
        }
    }

    /// The network for a new pod. Waits until the node's pod CIDR is known.
    ///
    /// # Errors
    /// When the pod CIDR is not known in time, because the agent has not reached an API server. Or when the node gets
    /// another pod CIDR and still has pods with addresses in the old one.
    pub async fn for_new_pod(&self) -> Result<Arc<Network>, String> {
        let mut next = self.next.lock().await;
        if let Some(ranges) = *next {
            self.change(&mut next, ranges).await?;
            if next.is_some() {
                return Err(format!(
                    "the node's pod CIDR becomes {} when the last pod of the old one is gone",
                    ranges.node
                ));
            }
        }

        drop(next);
        let mut receiver = self.now.subscribe();
        let known = tokio::time::timeout(POD_CIDR_TIMEOUT, receiver.wait_for(Option::is_some)).await;
        match known {
            Ok(Ok(network)) => Ok(network.as_ref().map(|(_, network)| network.clone()).ok_or("no pod network")?),
            _ => Err("the node has no pod CIDR yet: the API server was not reached".to_owned()),
        }
    }

    /// The ranges that an earlier run of the agent has saved. The agent requests the same pod CIDR from the API server
    /// again.
    #[must_use]
    pub fn saved_ranges(&self) -> Option<PodCidrs> {
        PodCidrs::decode(&self.file.read().ok()?)
    }

    /// Opens the network with the saved ranges, so that pods need no API server.
    pub async fn open_saved(&self) {
        if let Some(ranges) = self.saved_ranges()
            && let Err(error) = self.use_ranges(ranges).await
        {
            tracing::error!(error, "the kept pod CIDR cannot be used");
        }
    }

    /// Uses the ranges that the cluster assigns to this node. The ranges stay the same while the Node object exists.
    /// New ranges mean that the Node object was deleted, and with it the node's pods. The old network stays open until
    /// none of these pods has an address any more.
    ///
    /// # Errors
    /// When the network cannot be set up.
    pub async fn use_ranges(&self, ranges: PodCidrs) -> Result<(), String> {
        let mut next = self.next.lock().await;
        let result = self.change(&mut next, ranges).await;
        *lock(&self.open_problem) = result.as_ref().err().cloned().unwrap_or_default();
        result
    }

    async fn change(&self, next: &mut Option<PodCidrs>, ranges: PodCidrs) -> Result<(), String> {
        let known = self.now.borrow().clone();
        let is_new = match known {
            Some((node, network)) if node == ranges.node => {
                let set = tokio::task::spawn_blocking(move || network.set_cluster(ranges.cluster)).await;
                if let Ok(Err(error)) = set {
                    tracing::warn!(
                        error = chain(&error),
                        "pods' packets within the cluster may not keep their address"
                    );
                }
                false
            }
            Some((node, network)) if !network.is_unused() => {
                tracing::warn!(%node, next = %ranges.node, "the cluster gives this node other addresses; pods of the old ones end first");
                *next = Some(ranges);
                self.next_waiting.notify_one();
                return Ok(());
            }
            _ => true,
        };

        if is_new {
            let config = NetConfig {
                pod_cidr: ranges.node,
                cluster_cidr: ranges.cluster,
                api: self.api(),
                stage: *lock(&self.stage),
                screens_clients: *lock(&self.screens_clients),
                ..self.config.clone()
            };

            let old = self.now();
            let open = move || {
                old.iter().for_each(|old| old.close());
                Network::open(config).map(Arc::new)
            };
            let network = tokio::task::spawn_blocking(open)
                .await
                .map_err(|error| error.to_string())?
                .map_err(|error| format!("set up the pod network: {}", chain(&error)))?;
            self.problems.record(Subsystem::Firewall, network.rules_outcome());
            self.observe(Arc::clone(&network)).await;
            self.now.send_replace(Some((ranges.node, network)));
            self.apply_routes().await;
        }

        *next = None;
        if self.saved_ranges() != Some(ranges)
            && let Err(error) = self.file.write(ranges.to_string().as_bytes())
        {
            // The network works without this file, so a full disk must not prevent it.
            tracing::warn!(file = %self.file.path().display(), %error, "the pod CIDR is not kept for the next start");
        }

        Ok(())
    }

    /// Sets the address with which this node registers. It takes effect with the next [`NodeNetwork::use_routes`].
    pub fn set_node_ip(&self, node_ip: IpAddr) {
        *lock(&self.node_ip) = Some(node_ip);
    }

    /// The rule that forwards the pods' API calls to an API server. `None` if the agent knows none with a TLS port.
    #[must_use]
    pub fn api(&self) -> Option<ApiForward> {
        *lock(&self.api)
    }

    /// Sets where the node forwards pods' API requests. This also applies to a network that is opened later.
    pub async fn use_api(&self, api: Option<ApiForward>) {
        let _no_other_network = self.next.lock().await;
        *lock(&self.api) = api;
        let Some(network) = self.now() else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || network.set_api(api)).await {
            tracing::warn!(error = chain(&error), "pods may not reach the API");
        }
    }

    /// Follows the cluster's level. This also applies to a network that is opened later. Returns whether the rules of
    /// Services must change too.
    pub async fn use_level(&self, level: i32) -> bool {
        let _no_other_network = self.next.lock().await;
        let screens_clients = level >= minipod_proto::publishing::CLOSED_LEVEL;
        let is_new = std::mem::replace(&mut *lock(&self.screens_clients), screens_clients) != screens_clients;

        let Some(network) = self.now().filter(|_| is_new) else { return false };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || network.set_screening(screens_clients)).await {
            self.problems.record(Subsystem::Firewall, Err(chain(&error)));
        }
        true
    }

    /// Whether new pods can open IPv6 connections.
    #[must_use]
    pub fn ipv6(&self) -> Ipv6Report {
        lock(&self.ipv6).clone()
    }

    /// Records the result of [`Network::set_ipv6_egress`] for the node's status.
    pub fn record_ipv6(&self, report: Ipv6Report) {
        let mut recorded = lock(&self.ipv6);
        if *recorded != report {
            *recorded = report;
            self.changed.notify_one();
        }
    }

    /// The node's desired encryption stage.
    #[must_use]
    pub fn wanted_stage(&self) -> Stage {
        lock(&self.encryption).latest.wanted
    }

    /// Sets the stage from a registration response. It also applies to a network that is opened later.
    pub async fn use_stage(&self, stage: Stage) {
        let _no_other_network = self.next.lock().await;
        *lock(&self.stage) = Some(stage);
        lock(&self.encryption).record_registration(stage);
        let is_new = self.wanted_stage() != stage;
        if let Some(network) = self.now().filter(|_| is_new) {
            self.perform(network, move |network| network.set_stage(stage)).await;
        }
    }

    /// Applies the result of the API server's NAT detection. `seen_address` is the address that the node's packets come
    /// from.
    pub async fn use_nat(&self, is_behind_nat: bool, seen_address: Option<IpAddr>) {
        *lock(&self.seen_address) = seen_address.filter(|seen| !ip::is_own(*seen));
        let Some(network) = self.now() else { return };
        // An error means that the agent is shutting down.
        let _ = tokio::task::spawn_blocking(move || network.set_behind_nat(is_behind_nat)).await;
    }

    /// Installs the routes to the other nodes' pods.
    pub async fn use_routes(&self, others: OtherNodes) {
        if others.stage.is_some() {
            *lock(&self.stage) = others.stage;
        }
        *lock(&self.nodes) = Some(Arc::new(others));
        self.apply_routes().await;
        if lock(&self.encryption).without_peers.take().is_some() {
            lock(&self.encryption).show_latest();
            self.changed.notify_one();
        }
    }

    async fn apply_routes(&self) {
        let others = lock(&self.nodes).clone();
        let (Some(network), Some(others)) = (self.now(), others) else { return };

        // The stage from a registration response may be newer than the one sent with the routes.
        let stage = others.stage.and(*lock(&self.stage));
        let node_ip = *lock(&self.node_ip);
        let set = move |network: &Network| {
            network.set_node_ip(node_ip);
            if others.stage.is_some_and(|stage| stage != Stage::Off) {
                network.set_virtual_ips(others.vip_owners.clone());
            }
            network.set_nodes(stage, &others.nodes, &others.peers)
        };
        self.perform(network, set).await;
        self.nodes_changed.notify_one();
    }

    /// Waits until the state of the network or the node's problems have changed, so that the node needs a new status.
    /// Cancel safe.
    pub async fn changed(&self) {
        // Both arms are cancel safe: `Notify` stores a permit.
        tokio::select! {
            () = self.changed.notified() => {}
            () = self.problems.changed() => {}
        }
    }

    /// Whether pods of other nodes can be reached, or why there is no network.
    #[must_use]
    pub fn reachability(&self) -> Reachability {
        let known = [&self.open_problem, &self.route_problem].map(|problem| lock(problem).clone());
        let problem = known.into_iter().find(|problem| !problem.is_empty());
        if let Some(problem) = problem {
            return Reachability::broken_locally(problem);
        }

        let is_plain = self.wanted_stage() < Stage::Sending;
        let addresses = lock(&self.node_ip).zip(*lock(&self.seen_address));
        match (lock(&self.reachability).clone(), addresses) {
            (Reachability::Broken { why: effect, peers }, Some((named, seen))) if is_plain && named != seen => {
                Reachability::Broken { why: format!("{}; {effect}", translated_address(named, seen)), peers }
            }
            (reachability, _) => reachability,
        }
    }
}
