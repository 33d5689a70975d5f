//! The methods of [`Network`] for connectivity to other nodes: routes, encryption and probes. The *stage* is how far
//! the cluster has got in enabling WireGuard encryption.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::PoisonError;

use minipod_component_base::report::chain;

use super::{Network, ProbeOutcome, Shared};
use crate::encryption::{EncryptionReport, Peer, Stage};
use crate::ipv6::rules::BlockedNodes;
use crate::nodes::{NodeRules, OtherNode, OtherNodes};
use crate::pod_probes::{ProbeInputs, neighbours};
use crate::{Cidr, NetError, NodeRoute, PortMapping, Protocol, Reachability, echo, firewall};

impl Network {
    /// Sets the address that other nodes use for this node. Takes effect at the next route update.
    pub fn set_node_ip(&self, node_ip: Option<IpAddr>) {
        self.shared.with_others(|others| others.view.address = node_ip.or(others.view.address));
    }

    /// Sets whether other nodes reach this one only while it keeps sending to them. Takes effect at the next route
    /// update.
    pub fn set_behind_nat(&self, is_behind_nat: bool) {
        self.shared.with_others(|others| others.view.is_behind_nat = is_behind_nat);
    }

    /// Sets whether another machine uses this node's key. While it does, this one has no WireGuard device, also after a
    /// restart, and drops the packets that it would encrypt.
    ///
    /// # Errors
    /// As [`Network::set_nodes`].
    pub fn set_duplicate(&self, is_duplicate: bool) -> Result<(), NetError> {
        self.shared.update_others(|others| others.view.is_duplicate = is_duplicate)
    }

    /// The value of the last [`Network::set_duplicate`], also of an earlier agent.
    #[must_use]
    pub fn is_duplicate(&self) -> bool {
        self.shared.with_others(|others| others.view.is_duplicate).unwrap_or_default()
    }

    /// Sets the owner of each virtual IP; an empty string means none. Pod traffic to these addresses is encrypted like
    /// traffic to the owner's node address. Takes effect at the next route update.
    pub fn set_virtual_ips(&self, holders: BTreeMap<Ipv4Addr, String>) {
        self.shared.with_others(|others| others.view.vip_owners = holders);
    }

    /// Sets the cluster's stage and all other nodes, and creates exactly the routes to their pods. If one route fails,
    /// the others are still created. `peers` has those nodes that can encrypt. Without a stage, the node keeps its
    /// stage, and the peers that are still nodes.
    ///
    /// # Errors
    /// [`NetError::Unreachable`] when the pods of some nodes cannot be reached; it lists these nodes. Otherwise an
    /// error from netlink or nft. Missing WireGuard support is not an error: [`Network::encryption`] reports it.
    pub fn set_nodes(&self, stage: Option<Stage>, nodes: &[OtherNode], peers: &[Peer]) -> Result<(), NetError> {
        self.shared.update_others(|others| others.view.set_nodes(stage, nodes, peers))
    }

    /// As [`Network::set_nodes`] without a stage, for nodes that are known only by address.
    ///
    /// # Errors
    /// As [`Network::set_nodes`].
    pub fn set_routes(&self, nodes: &[NodeRoute]) -> Result<(), NetError> {
        let nodes = nodes.iter().map(|node| OtherNode {
            name: node.via.to_string(),
            pod_cidr: node.pod_cidr,
            address: Some(node.via.into()),
        });
        self.set_nodes(None, &nodes.collect::<Vec<_>>(), &[])
    }

    /// Sets the cluster's stage, and keeps the other nodes.
    ///
    /// # Errors
    /// As [`Network::set_nodes`].
    pub fn set_stage(&self, stage: Stage) -> Result<(), NetError> {
        self.shared.update_others(|others| others.view.stage = stage)
    }

    /// The nodes whose address leads to a different machine.
    pub(crate) fn shadowed_nodes(&self) -> crate::shadowed::ShadowedNodes {
        self.shared.lock().shadowed.clone()
    }

    /// Sets the range of the cluster IPs, if it is known.
    pub(crate) fn set_service_cidr(&self, service_cidr: Option<Cidr>) {
        let is_new = service_cidr.is_some()
            && std::mem::replace(&mut self.shared.lock().service_cidr, service_cidr) != service_cidr;
        if is_new && let Err(error) = self.shared.update_others(|others| others.view.service_cidr = service_cidr) {
            tracing::debug!(%error, "the next repair makes the routes again");
        }
    }

    /// Sets the machines outside the cluster that may use cluster IPs while the network is encrypted. The ranges must
    /// not overlap. [`Network::encryption`] reports a failure.
    pub fn set_cluster_ip_sources(&self, ranges: &[Cidr]) {
        let before = self.shared.lock().cluster_ip_sources.replace(ranges.to_vec());
        if before.as_deref() == Some(ranges) {
            return;
        }

        let updated = self.shared.update_others(|others| others.view.cluster_ip_sources = ranges.to_vec());
        if let Err(error) = updated {
            tracing::debug!(%error, "the next repair makes the routes and rules again");
        }
    }

    /// Recreates missing routes, routing rules and devices, and gives each route the MTU of its path. The kernel
    /// removes routes together with their link.
    ///
    /// # Errors
    /// As [`Network::set_nodes`].
    pub fn restore_routes(&self) -> Result<(), NetError> {
        self.shared.update_others(|_| {})
    }

    /// Whether a change of the encrypted paths needs [`Network::restore_routes`]. Most changes concern only the report.
    #[must_use]
    pub fn needs_update(&self) -> bool {
        self.shared.with_others(|others| others.encryption.needs_update()).unwrap_or_default()
    }

    /// Whether this `hostPort` would get the packets for the node's WireGuard device.
    #[must_use]
    pub fn takes_wireguard_port(&self, mapping: &PortMapping) -> bool {
        self.shared.is_wireguard_port(mapping) && self.shared.lock().node_rules.encryption.is_some()
    }

    /// Probes other nodes with echo requests over the pod network. Blocks for three seconds at most.
    ///
    /// # Errors
    /// When the agent is not permitted to send echo requests.
    pub fn probe_nodes(&self) -> Result<ProbeOutcome, NetError> {
        let shared = &*self.shared;
        let gateway = shared.config.pod_cidr.gateway();
        // The echoes run without the lock.
        let nodes = shared.with_others(OtherNodes::next_to_probe).unwrap_or_default();
        let results = echo::probe(gateway, &nodes).map_err(NetError::Probe)?;
        let round = shared.with_others(|others| others.next_sizes(&shared.config.bridge, &results)).unwrap_or_default();
        let answered = echo::answered_sizes(gateway, &round.0).map_err(NetError::Probe)?;
        let outcome = shared.with_others(|others| others.record(&shared.config, &results, &round, &answered));
        Ok(outcome.unwrap_or(ProbeOutcome { has_new_paths: false, is_undecided: false }))
    }

    /// What a round of probes from the pod network needs to know.
    pub(crate) fn probe_inputs(&self) -> ProbeInputs<'_> {
        let config = &self.shared.config;
        let peers = self.shared.with_others(|others| Some(neighbours(config.pod_cidr, others.view.nodes.as_ref()?)));
        let state = self.shared.lock();
        ProbeInputs { config, cluster: state.cluster, api: state.api, peers: peers.flatten() }
    }

    /// The UDP port that carries pod traffic between nodes, if not even the machines reach each other through it.
    pub(crate) fn failing_port(&self) -> Option<u16> {
        let config = &self.shared.config;
        let port = self.shared.with_others(|others| {
            let is_broken =
                matches!(others.reachability(config), Reachability::Broken { peers, .. } if !peers.is_empty());
            let port = if others.view.stage >= Stage::Sending { config.wireguard_port } else { config.tunnel_port };
            is_broken.then_some(port)
        });
        port.flatten()
    }

    /// Whether the pods of other nodes can be reached, according to the probes so far.
    #[must_use]
    pub fn reachability(&self) -> Reachability {
        self.shared.with_others(|others| others.reachability(&self.shared.config)).unwrap_or(Reachability::Unknown)
    }

    /// The node's stage and its paths to other nodes.
    #[must_use]
    pub fn encryption(&self) -> EncryptionReport {
        self.shared.with_others(|others| others.report()).unwrap_or_default()
    }

    /// Hands over the routes and the WireGuard device to the next network of this node, which has a different pod CIDR.
    /// Call it before that network opens. Later calls that concern other nodes do nothing.
    pub fn close(&self) {
        self.shared.others.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl Shared {
    /// `None` if the network is closed.
    fn with_others<T>(&self, work: impl FnOnce(&mut OtherNodes) -> T) -> Option<T> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).as_mut().map(work)
    }

    /// Makes a change and applies it to the kernel. The pod state lock is held only while nft runs.
    pub(super) fn update_others(&self, change: impl FnOnce(&mut OtherNodes)) -> Result<(), NetError> {
        let updated = self.with_others(|others| {
            change(others);
            self.ipv6().set_blocked_nodes(BlockedNodes::of(&others.view));
            let cluster_cidr = self.lock().cluster;
            let updated = others.update(&self.config, cluster_cidr, |rules| self.load_rules(rules));
            self.lock().shadowed.clone_from(&others.shadowed);
            if others.view.stage != Stage::Off {
                let failure = updated.as_ref().err().filter(|error| !matches!(error, NetError::Unreachable { .. }));
                if let Some(problem) = failure.map(|error| chain(error)).or_else(|| self.taken_port()) {
                    others.encryption.record_problem(problem);
                }
            }
            updated
        });
        updated.unwrap_or(Ok(()))
    }

    fn is_wireguard_port(&self, mapping: &PortMapping) -> bool {
        (mapping.protocol, mapping.host_port) == (Protocol::Udp, self.config.wireguard_port)
            && !mapping.host_ip.is_some_and(|ip| ip.is_loopback())
    }

    /// An error message if a pod took WireGuard's port while encryption was off.
    fn taken_port(&self) -> Option<String> {
        let forward = self.lock().ports.all().into_iter().find(|forward| self.is_wireguard_port(&forward.mapping))?;
        Some(format!(
            "the pod at {} has WireGuard's UDP port {} as its hostPort: change that pod, or give the agent another \
             port with --wireguard-port",
            forward.pod_ip, self.config.wireguard_port
        ))
    }

    fn load_rules(&self, rules: &NodeRules) -> std::io::Result<()> {
        let mut state = self.lock();
        state.node_rules = rules.clone();
        firewall::apply(&self.config, &state.rules())?;

        *self.loaded_table() = firewall::find_table(&self.config.bridge).unwrap_or_default();
        Ok(())
    }
}
