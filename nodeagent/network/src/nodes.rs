//! Maintains connectivity to the other nodes: their routes, encrypted or not, and their probe results. This state has
//! its own lock, so a new pod never waits for it. The *stage* is how far the cluster has got in enabling WireGuard
//! encryption.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use minipod_proto::v1::{NodePath, node_path};
use serde::{Deserialize, Serialize};

use crate::echo::EchoSizes;
use crate::encryption::firewall_rules::EncryptionRules;
use crate::encryption::saved::ClusterView;
use crate::encryption::setup::Encryption;
use crate::encryption::{EncryptionReport, Stage, diagnosis};
use crate::netlink::Netlink;
use crate::reachability::{PROBES_AT_A_TIME, ProbeResult, ProbedNodes};
use crate::requests::{netlink_error, packet_counts};
use crate::route_table::{self, RouteKey};
use crate::routes::{self, LocalNode, RoutePlan};
use crate::shadowed::{self, ShadowedNodes};
use crate::unencrypted_mtu::UnencryptedMtus;
use crate::{Cidr, NetConfig, NetError, NodeRoute, ProbeOutcome, Reachability};

/// Another node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OtherNode {
    /// The name of the node.
    pub name: String,
    /// The addresses of the node's pods.
    pub pod_cidr: Cidr,
    /// The node's InternalIP.
    pub address: Option<IpAddr>,
}

impl OtherNode {
    /// `None` if the node has no IPv4 address.
    pub(crate) fn unencrypted_route(&self) -> Option<NodeRoute> {
        unencrypted_route(self.pod_cidr, self.address)
    }

    /// Formats a message that explains why the node's pods are unreachable.
    pub(crate) fn describe(&self, reason: &str) -> String {
        let address = self.address.map_or_else(|| self.name.clone(), |address| address.to_string());
        format!("{} at {address}: {reason}", self.pod_cidr)
    }
}

/// The inputs of the firewall rules that depend on the other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeRules {
    /// The nodes that may send through the tunnel, the VXLAN device that carries pod traffic between nodes.
    pub(crate) tunnel_peers: Vec<Ipv4Addr>,
    /// The InternalIPs of the other nodes. `None` while they are not known.
    pub(crate) addresses: Option<Vec<Ipv4Addr>>,
    /// `None` on a node without encryption.
    pub(crate) encryption: Option<EncryptionRules>,
}

/// This node's connectivity to the other nodes.
#[derive(Debug)]
pub(crate) struct OtherNodes {
    netlink: Netlink,
    /// A change takes effect with the next [`OtherNodes::update`].
    pub(crate) view: ClusterView,
    pub(crate) encryption: Encryption,
    rules: NodeRules,
    /// Whether the kernel is known to have `rules`.
    has_rules: bool,
    probed: ProbedNodes,
    mtus: UnencryptedMtus,
    /// The nodes, by pod CIDR, that respond at their node address while their encrypted path is broken.
    answering: BTreeSet<Cidr>,
    /// The nodes that are not peers of the WireGuard device.
    without_peer: Vec<String>,
    /// The nodes whose address leads to a different machine, as of the last update.
    pub(crate) shadowed: ShadowedNodes,
}

impl OtherNodes {
    /// Reads the state that a previous agent run left on disk and in the kernel.
    pub(crate) fn open(config: &NetConfig) -> Result<Self, NetError> {
        let mut netlink = Netlink::open().map_err(|e| netlink_error("open a netlink socket for", &config.bridge, e))?;
        // Removes a tunnel device with a different port, because the firewall rules will protect only the configured
        // port.
        routes::find_tunnel(&mut netlink, config)?;
        let existing = route_table::read(&mut netlink, RouteKey::is_of_pods)?;
        let (encryption, saved) = Encryption::open(&mut netlink, config);
        let mut view = saved.unwrap_or_default();
        view.stage = config.stage.unwrap_or(view.stage);
        view.address = view.address.or(config.node_ip);

        // Packets to these nodes keep going through the tunnel, so that open connections of pods do not break.
        view.tunnelled.extend(routes::tunnelled(&existing));
        Ok(Self {
            netlink,
            view,
            encryption,
            rules: NodeRules { tunnel_peers: routes::peers(&existing, config), ..NodeRules::default() },
            has_rules: false,
            probed: ProbedNodes::default(),
            mtus: UnencryptedMtus::default(),
            answering: BTreeSet::new(),
            without_peer: Vec::new(),
            shadowed: ShadowedNodes::new(),
        })
    }

    /// Makes the next update load the firewall rules into the kernel, even if they have not changed.
    pub(crate) fn invalidate_rules(&mut self) {
        self.has_rules = false;
    }

    /// Makes the devices, routes and rules match [`OtherNodes::view`]. `load` loads firewall rules into the kernel.
    /// They come before the routes, so that there is no moment in which hosts other than nodes can send into the
    /// tunnel.
    ///
    /// # Errors
    /// As [`crate::Network::set_nodes`].
    pub(crate) fn update(
        &mut self,
        config: &NetConfig,
        cluster_cidr: Option<Cidr>,
        load: impl Fn(&NodeRules) -> io::Result<()>,
    ) -> Result<(), NetError> {
        let stage = self.view.stage;
        let plain: Vec<NodeRoute> = self.view.nodes().iter().filter_map(OtherNode::unencrypted_route).collect();
        self.probed.set_nodes(&plain, &self.view.tunnelled);
        if self.view.nodes.is_some() {
            self.view.tunnelled = self.probed.tunnelled();
        }

        let is_active = self.encryption.prepare_device(&mut self.netlink, config, &mut self.view);
        let mut local = LocalNode::new(config, self.probed.tunnelled());
        if is_active || !plain.is_empty() {
            local.read(&mut self.netlink, self.view.address)?;
        }
        self.shadowed = shadowed::find(&self.view, |ip| local.addresses.contains_key(&ip));

        let encrypted = self.encryption.plan(&mut self.netlink, config, cluster_cidr, &self.view, &local)?;
        self.without_peer = encrypted.iter().flat_map(|plan| plan.unreachable.keys().cloned()).collect();
        let plan = match stage {
            Stage::On => Some(RoutePlan::default()),
            _ => self.view.nodes.as_ref().map(|_| routes::plan(&mut self.netlink, &local, &plain)),
        };
        let tunnel_peers = plan.as_ref().map_or_else(|| self.rules.tunnel_peers.clone(), RoutePlan::peers);
        let encryption = encrypted.as_ref().map(|plan| plan.firewall_rules.clone());
        let addresses = self.view.nodes.as_ref().map(|_| plain.iter().map(|route| route.via).collect());
        let rules = NodeRules { tunnel_peers, addresses, encryption };

        // A tunnel that is being removed keeps its firewall rule until it is gone.
        let guarded = if rules.tunnel_peers.is_empty() { &self.rules } else { &rules }.tunnel_peers.clone();
        let loaded = self.set_rules(NodeRules { tunnel_peers: guarded, ..rules.clone() }, &load);

        // The encryption routes prevent plaintext leaks without nft, so they are applied even if it failed.
        self.encryption.apply(&mut self.netlink, config, encrypted.as_ref(), &self.view, loaded.as_ref().err())?;
        loaded.map_err(NetError::Rules)?;
        let Some(plan) = plan else { return Ok(()) };

        // In encryption stage `Sending`, the tunnel is there for nodes that still send unencrypted packets.
        let tunnel = routes::make_tunnel(&mut self.netlink, config, &plan)?;
        self.set_rules(rules, &load).map_err(NetError::Rules)?;
        if let Some(encrypted) = encrypted.filter(|_| stage >= Stage::Sending) {
            self.mtus = UnencryptedMtus::default();
            return routes::outcome(encrypted.unreachable.into_values().collect());
        }

        let unreachable = routes::apply(&mut self.netlink, config, plan, &tunnel, &mut self.mtus)?;
        routes::outcome(with_ipv6_nodes(unreachable, &self.view))
    }

    fn set_rules(&mut self, rules: NodeRules, load: impl Fn(&NodeRules) -> io::Result<()>) -> io::Result<()> {
        let loaded = if self.has_rules && rules == self.rules { Ok(()) } else { load(&rules) };
        (self.rules, self.has_rules) = (rules, loaded.is_ok());
        loaded
    }

    /// The nodes to probe next with small ICMP echoes. Encrypted paths have probes of their own. For a broken one, an
    /// echo at the node's own address shows whether the node is up. Behind NAT, another machine may have that address.
    pub(crate) fn next_to_probe(&mut self) -> Vec<NodeRoute> {
        if self.view.stage < Stage::Sending {
            return self.probed.next_to_probe();
        }
        let paths = self.encryption.paths();
        let public = diagnosis::broken_peers(&paths, &self.view.peers).filter(|(peer, _)| !peer.is_behind_nat);
        public.filter_map(|(peer, _)| unencrypted_route(peer.pod_cidr, peer.address)).take(PROBES_AT_A_TIME).collect()
    }

    /// The sizes of the MTU probes to send after these replies, and the number of packets that this node's pods have
    /// sent.
    pub(crate) fn next_sizes(&mut self, bridge: &str, results: &[(NodeRoute, ProbeResult)]) -> (EchoSizes, u64) {
        let mut received = |link: &str| packet_counts(&mut self.netlink, link).map_or(0, |counts| counts.received);
        let pod_packets = received(bridge).wrapping_sub(received(&crate::pod_probes::veth_name(bridge)));
        (self.mtus.next_round(nodes_with_result(results, ProbeResult::PodNetwork), pod_packets), pod_packets)
    }

    /// Records the replies to small echoes, and those to the echoes of [`OtherNodes::next_sizes`].
    pub(crate) fn record(
        &mut self,
        config: &NetConfig,
        results: &[(NodeRoute, ProbeResult)],
        (requested, pod_packets): &(EchoSizes, u64),
        answered: &EchoSizes,
    ) -> ProbeOutcome {
        if self.view.stage >= Stage::Sending {
            self.answering = nodes_with_result(results, ProbeResult::NodeOnly).collect();
            return ProbeOutcome {
                has_new_paths: false,
                is_undecided: diagnosis::is_undecided(&self.encryption.paths()),
            };
        }

        let has_new_tunnels = self.probed.record(results, config.tunnel);
        if has_new_tunnels {
            self.view.tunnelled = self.probed.tunnelled();
            tracing::info!(
                tunnel = ?self.view.tunnelled,
                "the network does not carry packets of pods to every node: these nodes get them through the tunnel"
            );
        }

        let has_new_mtus = self.mtus.record(requested, answered, *pod_packets);
        ProbeOutcome {
            has_new_paths: has_new_tunnels || has_new_mtus,
            is_undecided: self.probed.is_undecided() || self.mtus.is_undecided(),
        }
    }

    pub(crate) fn reachability(&self, config: &NetConfig) -> Reachability {
        if let Some(diversion) = self.encryption.diversion() {
            return Reachability::broken_locally(diversion.to_owned());
        }

        let is_encrypted = self.view.stage >= Stage::Sending;
        match self.encryption.problem() {
            Some(problem) if is_encrypted => {
                Reachability::broken_locally(format!("this node cannot encrypt: {problem}"))
            }
            _ if self.view.nodes.is_none() => Reachability::Unknown,
            _ if is_encrypted => {
                diagnosis::reachability(&self.encryption.paths(), &self.view, &self.answering, config.wireguard_port)
            }
            _ => self.probed.reachability(config.tunnel),
        }
    }

    pub(crate) fn report(&self) -> EncryptionReport {
        let wanted = self.view.stage;
        let paths = match wanted {
            Stage::Off => self.view.nodes().iter().filter_map(|node| self.notable_unencrypted_path(node)).collect(),
            _ => {
                // The stage may arrive before the keys. The default state of a path is "undecided".
                let waiting =
                    self.without_peer.iter().map(|node| NodePath { node: node.clone(), ..NodePath::default() });
                self.encryption.paths().into_iter().map(NodePath::from).chain(waiting).collect()
            }
        };

        let problem = self.encryption.problem().filter(|_| wanted != Stage::Off).map(str::to_owned);
        let lacks_nodes = wanted == Stage::Prepared && self.view.nodes.is_none();
        EncryptionReport {
            wanted,
            stage: if problem.is_some() || lacks_nodes { Stage::Off } else { wanted },
            problem,
            implementation: self.encryption.implementation(),
            replacements: self.encryption.replacements,
            key: self.encryption.key(),
            paths: diagnosis::degraded_paths(paths),
        }
    }

    /// An unencrypted path is never listed as undecided: a node may ignore echoes for ever.
    fn notable_unencrypted_path(&self, node: &OtherNode) -> Option<NodePath> {
        let is_broken = node.unencrypted_route().is_some_and(|route| self.probed.is_broken(route.via));
        let mtu = self.mtus.mtu(node.pod_cidr);
        let state = if is_broken { node_path::State::Broken } else { node_path::State::Works };
        (is_broken || mtu.is_some()).then(|| NodePath {
            node: node.name.clone(),
            state: state.into(),
            relay: String::new(),
            mtu: mtu.map_or(0, u32::cast_signed),
        })
    }
}

fn unencrypted_route(pod_cidr: Cidr, address: Option<IpAddr>) -> Option<NodeRoute> {
    let Some(IpAddr::V4(via)) = address else { return None };
    Some(NodeRoute { pod_cidr, via })
}

/// Adds the nodes that an unencrypted network cannot reach because of an IPv6 address.
fn with_ipv6_nodes(unreachable: Vec<String>, view: &ClusterView) -> Vec<String> {
    let reason = "a node with an IPv6 address needs an encrypted network: run `minictl network encrypt`";
    let is_ipv6 = |address: Option<IpAddr>| address.is_some_and(|address| address.is_ipv6());
    let lost = view.nodes().iter().filter(|node| is_ipv6(view.address) || is_ipv6(node.address));
    let others = unreachable.into_iter().filter(|_| !is_ipv6(view.address));
    lost.map(|node| node.describe(reason)).chain(others).collect()
}

/// The pod CIDRs of the nodes with this probe result.
fn nodes_with_result(results: &[(NodeRoute, ProbeResult)], wanted: ProbeResult) -> impl Iterator<Item = Cidr> {
    results.iter().filter(move |(_, result)| *result == wanted).map(|(node, _)| node.pod_cidr)
}
