//! Computes the routes and rules of a node with WireGuard encryption. They prevent plaintext leaks even without
//! nftables and without the device: each route through the device has an `unreachable` fallback route. The plan depends
//! on the *stage* that the cluster has reached in enabling encryption.
//!
//! The routes to pods and cluster IPs are in a routing table of the agent, which takes precedence over other software's
//! tables. The main table has them too, in case the routing rules are deleted or overridden.
//!
//! The routes to node addresses and virtual IPs are in a second table, which is used only by forwarded packets and
//! those from the pod CIDR. So ssh, the datastore and WireGuard itself keep their normal routes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use minipod_proto::publishing::OUTSIDE_CLIENT;
use netlink_packet_route::rule::RuleAction;

use super::boundary::{Boundary, protected_ranges};
use super::firewall_rules::{DEVICE_MARK, EncryptionRules, UNENCRYPTED_MARK};
use super::ip_rules::{IpRule, PRIORITIES, RoutingTables};
use super::peer::{MONITORING_RANGE, OwnNode, can_be_node_address, routable_node_addresses};
use super::saved::ClusterView;
use super::{Peer, Stage};
use crate::route_table::{AgentRoute, AgentRoutes, MAIN_TABLE, NextHop, RouteKey};
use crate::{Cidr, NAMESERVER, NetConfig};

/// A placeholder for a missing device in the firewall rules. No link has this name.
const NO_DEVICE: &str = "mpw";

/// The node's WireGuard device.
#[derive(Debug, Clone, Copy)]
pub(super) struct DeviceInfo<'a> {
    pub(super) name: &'a str,
    pub(super) index: u32,
    pub(super) own: OwnNode,
}

/// Everything that the plan depends on.
pub(super) struct PlanInputs<'a> {
    pub(super) config: &'a NetConfig,
    pub(super) cluster_cidr: Option<Cidr>,
    pub(super) view: &'a ClusterView,
    pub(super) device: Option<DeviceInfo<'a>>,
    /// The index of each agent's bridge on this machine, by its name.
    pub(super) bridges: BTreeMap<String, u32>,
    /// The priority of the first routing rule.
    pub(super) first_priority: u32,
    /// The machine's addresses.
    pub(super) addresses: &'a HashMap<Ipv4Addr, Cidr>,
    /// The machine's address into which a router translates the InternalIP (1:1 NAT).
    pub(super) private_address: Option<Ipv4Addr>,
    /// The addresses of nodes that have just left. Pods may still have connections to them.
    pub(super) departed: BTreeSet<Ipv4Addr>,
    /// The reduced path MTUs in bytes, by node name.
    pub(super) mtus: BTreeMap<&'a str, u32>,
}

/// The state that the kernel should have.
#[derive(Debug)]
pub(crate) struct EncryptionPlan {
    /// The routes that [`RoutingTables::owns`].
    pub(super) routes: AgentRoutes,
    /// The routes to the pods of other nodes. `None` while these are unencrypted.
    pub(super) pod_routes: Option<AgentRoutes>,
    pub(super) ip_rules: Vec<IpRule>,
    /// This node, and the peers that its device should have.
    pub(super) own: Option<OwnNode>,
    pub(super) peers: Vec<Peer>,
    pub(crate) firewall_rules: EncryptionRules,
    /// A message for each node whose pods cannot be reached with encryption, by node name.
    pub(crate) unreachable: BTreeMap<String, String>,
}

impl PlanInputs<'_> {
    /// Whether the node with these pods and this address is this machine too: another agent here, or an earlier
    /// registration of this node. A third-party interface may have the address of a node's bridge by chance.
    fn is_here(&self, pod_cidr: Cidr, address: Option<IpAddr>) -> bool {
        let has_bridge = self.addresses.contains_key(&pod_cidr.gateway());
        pod_cidr.overlaps(self.config.pod_cidr) || (has_bridge && address.is_none_or(|address| self.is_own(address)))
    }

    fn is_own(&self, address: IpAddr) -> bool {
        let is_on_link = matches!(address, IpAddr::V4(ip) if self.addresses.contains_key(&ip));
        is_on_link || address.is_loopback() || self.view.address == Some(address)
    }

    /// The addresses of the other nodes that are neither this machine's nor those of pods.
    fn node_addresses(&self) -> BTreeSet<Ipv4Addr> {
        let all = self.view.nodes().iter().filter_map(|node| node.unencrypted_route()).map(|route| route.via);
        let foreign = all.filter(|ip| !self.is_own((*ip).into()));
        foreign.filter(|ip| can_be_node_address(*ip, self.config.pod_cidr, self.cluster_cidr)).collect()
    }

    /// The owner of each virtual IP. Addresses of this machine count too, because they may move at any time.
    fn virtual_ips(&self) -> BTreeMap<Ipv4Addr, &str> {
        let vip_owners = self.view.vip_owners.iter().map(|(ip, holder)| (*ip, holder.as_str()));
        vip_owners.filter(|(ip, _)| can_be_node_address(*ip, self.config.pod_cidr, self.cluster_cidr)).collect()
    }

    /// The local address that receives packets for the InternalIP, if peers send those through WireGuard.
    fn called_address(&self) -> Option<Ipv4Addr> {
        let Some(IpAddr::V4(ip)) = self.view.address else { return None };
        let is_shared = self.view.peers.iter().any(|peer| peer.address == self.view.address);
        let called = self.private_address.or(self.addresses.contains_key(&ip).then_some(ip));
        called.filter(|_| !is_shared && can_be_node_address(ip, self.config.pod_cidr, self.cluster_cidr))
    }

    /// The networks and addresses that are known to belong to machines, wherever they are.
    fn machine_networks(&self) -> Vec<Cidr> {
        let view = self.view;
        let mut networks = view.cluster_ip_sources.clone();
        networks.extend(self.addresses.values());
        networks.extend(self.addresses.keys().chain(view.vip_owners.keys()).map(|ip| Cidr::around(*ip, 32)));

        let of_nodes = view.nodes().iter().filter_map(|node| node.address);
        let endpoints = view.peers.iter().flat_map(|peer| &peer.endpoints).map(SocketAddr::ip);
        for address in of_nodes.chain(endpoints) {
            if let IpAddr::V4(ip) = address {
                networks.push(Cidr::around(ip, 32));
            }
        }
        networks
    }

    /// The inputs of the rules that confine cluster traffic to minipod's interfaces. `None` while the node sends
    /// unencrypted packets.
    fn boundary(&self) -> Option<Boundary> {
        let Self { config, view, .. } = *self;
        if view.stage < Stage::Sending {
            return None;
        }

        let ranges: Vec<Cidr> = self.cluster_cidr.into_iter().chain(view.service_cidr).collect();
        let allowed_sources = view.cluster_ip_sources.clone();

        let others = view.nodes().iter().filter(|node| !self.is_here(node.pod_cidr, node.address));
        let mut in_use = vec![config.pod_cidr, Cidr::around(NAMESERVER, 32)];
        in_use.extend(others.map(|node| node.pod_cidr));

        Some(Boundary {
            protected: protected_ranges(&ranges, &self.machine_networks(), &in_use),
            bridges: self.bridges.keys().chain([&config.bridge]).cloned().collect(),
            service_cidr: view.service_cidr,
            allowed_sources,
        })
    }
}

pub(super) fn decide(inputs: &PlanInputs<'_>) -> EncryptionPlan {
    let PlanInputs { config, view, device, .. } = *inputs;
    let tables = RoutingTables::of(&config.bridge);
    let cluster_cidr = inputs.cluster_cidr.unwrap_or(config.pod_cidr);
    let mut peers: Vec<Peer> =
        view.peers.iter().filter(|peer| !inputs.is_here(peer.pod_cidr, peer.address)).cloned().collect();
    let mut nodes = &inputs.node_addresses() | &inputs.departed;
    for (ip, holder) in inputs.virtual_ips() {
        if nodes.insert(ip)
            && let Some(peer) = peers.iter_mut().find(|peer| peer.name == holder)
        {
            peer.virtual_ips.push(ip);
        }
    }
    let is_sending = view.stage >= Stage::Sending;

    // Packets for these ranges never leave in plaintext. Without nftables, nothing translates a cluster IP or the
    // address of the name server, and their packets would take the default route.
    let untranslated = view.service_cidr.into_iter().chain([Cidr::around(NAMESERVER, 32)]).filter(|_| is_sending);
    let open: Vec<_> =
        untranslated.map(|range| (MAIN_TABLE, range)).chain([(tables.internal, MONITORING_RANGE)]).collect();
    let others = view.nodes().iter().filter(|node| !inputs.is_here(node.pod_cidr, node.address));
    let others = others.map(|node| node.pod_cidr);
    let pods = others.filter(|pods| !cluster_cidr.contains(pods.base)).chain([cluster_cidr]).filter(|_| is_sending);
    let closed = pods.map(|range| (MAIN_TABLE, range)).chain(open.iter().copied());
    let closed = closed.chain(nodes.iter().map(|ip| (tables.nodes, Cidr::around(*ip, 32))));
    let [better, worse] = tables.metrics();
    let dropping = AgentRoute { next_hop: NextHop::Unreachable, mtu: None };
    let mut routes: AgentRoutes =
        closed.map(|(table, destination)| (RouteKey { table, destination, metric: worse }, dropping)).collect();

    let mut pod_routes = AgentRoutes::new();
    if let Some(DeviceInfo { index, own, .. }) = device {
        let into_device =
            AgentRoute { next_hop: NextHop::Device { link: index, source: own.pod_cidr.gateway() }, mtu: None };
        for (table, destination) in open {
            routes.insert(RouteKey { table, destination, metric: better }, into_device);
        }

        // A UDP server on the host replies from the route's source address, and its client expects the address that it
        // sent to.
        let source = inputs.called_address().unwrap_or(own.pod_cidr.gateway());
        let next_hop = NextHop::Device { link: index, source };

        // A server on the host needs a route to an outside client that has come through any peer. Its replies get the
        // peer's address before they leave.
        if is_sending {
            let outside = RouteKey { table: MAIN_TABLE, destination: Cidr::around(OUTSIDE_CLIENT, 32), metric: better };
            routes.insert(outside, AgentRoute { next_hop, mtu: inputs.mtus.values().min().copied() });
        }

        for (peer, address) in peers.iter().zip(routable_node_addresses(&own, &peers)) {
            let route = AgentRoute { mtu: inputs.mtus.get(peer.name.as_str()).copied(), ..into_device };
            pod_routes.insert(RouteKey::of_pods(peer.pod_cidr), AgentRoute { next_hop, ..route });
            for ip in address.filter(|ip| nodes.contains(ip)).into_iter().chain(peer.virtual_ips.iter().copied()) {
                routes
                    .insert(RouteKey { table: tables.nodes, destination: Cidr::around(ip, 32), metric: better }, route);
            }
        }
    }
    if is_sending {
        let internal = internal_routes(inputs, routes.iter().chain(&pod_routes));
        routes.extend(internal);
    }

    let firewall_rules = EncryptionRules {
        boundary: inputs.boundary(),
        stage: view.stage,
        bridge: config.bridge.clone(),
        device: device.map_or(NO_DEVICE, |device| device.name).to_owned(),
        pod_cidr: config.pod_cidr,
        cluster_cidr,
        address: if let Some(IpAddr::V4(ip)) = view.address { Some(ip) } else { None },
        private_address: inputs.private_address,
        nodes,
        knows_nodes: view.nodes.is_some(),
    };
    EncryptionPlan {
        routes,
        pod_routes: is_sending.then_some(pod_routes),
        ip_rules: ip_rules(&firewall_rules, tables, inputs.first_priority),
        unreachable: unreachable(inputs, &peers),
        own: device.map(|device| device.own),
        peers,
        firewall_rules,
    }
}

/// The routes to pods and cluster IPs for the agent's own table: that to the bridge, and a copy of each planned route
/// that leads from the main table into the device.
fn internal_routes<'a>(
    inputs: &PlanInputs<'_>,
    planned: impl Iterator<Item = (&'a RouteKey, &'a AgentRoute)>,
) -> AgentRoutes {
    let config = inputs.config;
    let tables = RoutingTables::of(&config.bridge);
    let [metric, _] = tables.metrics();
    let own_pods = RouteKey { table: tables.internal, destination: config.pod_cidr, metric };

    let mut routes: AgentRoutes = planned
        .filter(|(key, route)| key.table == MAIN_TABLE && route.next_hop != NextHop::Unreachable)
        .map(|(key, route)| (RouteKey { destination: key.destination, ..own_pods }, *route))
        .collect();

    if let Some(&link) = inputs.bridges.get(&config.bridge) {
        let next_hop = NextHop::Device { link, source: config.pod_cidr.gateway() };
        routes.insert(own_pods, AgentRoute { next_hop, mtu: None });
    }
    routes
}

fn unreachable(inputs: &PlanInputs<'_>, peers: &[Peer]) -> BTreeMap<String, String> {
    let own = inputs.config.pod_cidr;
    let with_key: BTreeSet<Cidr> = peers.iter().map(|peer| peer.pod_cidr).collect();
    let described = inputs.view.nodes().iter().filter_map(|node| {
        let reason = match node.pod_cidr {
            pods if pods.overlaps(own) => format!("pods of this node have addresses in {own}"),
            pods if with_key.contains(&pods) || inputs.is_here(pods, node.address) => return None,
            _ => format!("node {} has no key for WireGuard: upgrade its agent", node.name),
        };
        Some((node.name.clone(), node.describe(&reason)))
    });
    described.collect()
}

/// The exception for marked packets comes first, so that no new rule reroutes an open connection.
fn ip_rules(rules: &EncryptionRules, tables: RoutingTables, first_priority: u32) -> Vec<IpRule> {
    let last_priority = first_priority + PRIORITIES - 1;
    let rule = |offset: u32| IpRule {
        priority: first_priority + offset,
        action: RuleAction::ToTable,
        table: tables.nodes,
        ..IpRule::default()
    };
    let device = Some(rules.device.clone());
    let mut all = vec![
        IpRule { priority: last_priority, action: RuleAction::Nop, ..rule(0) },
        IpRule { mark: Some(UNENCRYPTED_MARK), action: RuleAction::Goto, target: Some(last_priority), ..rule(1) },
        IpRule { from: Some(MONITORING_RANGE), to: Some(MONITORING_RANGE), table: tables.internal, ..rule(0) },
        IpRule { mark: Some(DEVICE_MARK), ..rule(2) },
    ];
    if rules.stage >= Stage::Sending {
        all.push(IpRule { from: Some(rules.pod_cidr), ..rule(3) });
        all.push(IpRule { link: Some("lo".to_owned()), is_inverted: true, ..rule(4) });
    } else {
        // A relay forwards the packets of nodes that are one stage ahead.
        all.push(IpRule { link: device.clone(), ..rule(5) });
    }
    if let Some((public, _)) = rules.address.zip(rules.private_address) {
        // Without nftables, the machine would forward the decrypted packets for its public address to its router.
        all.push(IpRule { link: device, to: Some(Cidr::around(public, 32)), action: RuleAction::Blackhole, ..rule(6) });
    }

    let Some(Boundary { protected, .. }) = &rules.boundary else { return all };

    // On a machine with VRFs, the local table may come after these rules.
    let bridge_address = Some(Cidr::around(rules.pod_cidr.gateway(), 32));
    all.push(IpRule { to: bridge_address, action: RuleAction::Goto, target: Some(last_priority), ..rule(0) });
    all.extend(protected.iter().map(|range| IpRule { to: Some(*range), table: tables.internal, ..rule(7) }));

    // systemd-networkd deletes `unreachable` routes, but leaves these rules. They specify a source, or the kernel would
    // refuse the router of a LAN inside the ranges when that LAN comes up. While the nodes are unknown, only the main
    // table may have their routes.
    if rules.knows_nodes {
        let closing = IpRule { from: Some(rules.pod_cidr), action: RuleAction::Unreachable, ..rule(8) };
        all.extend(protected.iter().map(|range| IpRule { to: Some(*range), ..closing.clone() }));
    }
    all
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::OtherNode;
    use crate::encryption::PublicKey;
    use crate::encryption::ip_rules::DEFAULT_PRIORITY;

    /// The node `nN` with the pods 10.42.N.0/24, at 192.0.2.N.
    pub(in crate::encryption) fn peer(number: u8) -> Peer {
        Peer {
            name: format!("n{number}"),
            pod_cidr: Cidr::around([10, 42, number, 0].into(), 24),
            address: Some([192, 0, 2, number].into()),
            key: PublicKey([number; 32]),
            endpoints: vec![([192, 0, 2, number], 7657).into()],
            is_relay: false,
            is_behind_nat: false,
            virtual_ips: Vec::new(),
            ipv6_addresses: Vec::new(),
        }
    }

    pub(in crate::encryption) fn node_of(peer: &Peer) -> OtherNode {
        OtherNode { name: peer.name.clone(), pod_cidr: peer.pod_cidr, address: peer.address }
    }

    /// The plan of node 0, on whose machine node 9 runs too. Node 8 has just left, and the path to node 1 has a reduced
    /// MTU.
    fn plan(stage: Stage, has_device: bool, peers: &[Peer], without_key: &[Peer]) -> EncryptionPlan {
        let Peer { key, pod_cidr, address, .. } = peer(0);
        let cluster_cidr = "10.42.0.0/16".parse().ok();
        let own = OwnNode { key, pod_cidr, cluster_cidr, address };
        let mut view = ClusterView { address, service_cidr: "10.43.0.0/16".parse().ok(), ..ClusterView::default() };
        view.set_nodes(Some(stage), &peers.iter().chain(without_key).map(node_of).collect::<Vec<_>>(), peers);

        let holders = [(101, "n1"), (102, "n3"), (103, "")];
        view.vip_owners = holders.map(|(last, node)| (Ipv4Addr::new(192, 0, 2, last), node.to_owned())).into();
        let addresses = [[192, 0, 2, 0], [10, 42, 0, 1], [10, 42, 9, 1]].map(Ipv4Addr::from);
        decide(&PlanInputs {
            config: &NetConfig::of_test("mp0", "/nowhere".as_ref(), "10.42.0.0/24"),
            cluster_cidr,
            view: &view,
            device: has_device.then_some(DeviceInfo { name: "mpw0", index: 7, own }),
            addresses: &addresses.map(|ip| (ip, Cidr::around(ip, 24))).into(),
            bridges: [("mp0".to_owned(), 3)].into(),
            first_priority: DEFAULT_PRIORITY,
            private_address: None,
            departed: [[192, 0, 2, 8].into()].into(),
            mtus: [("n1", 1_200)].into(),
        })
    }

    /// What happens to a pod's packet to this address, if it is looked up in the routing table for nodes.
    fn route_taken(plan: &EncryptionPlan, to: &str) -> String {
        let to: Ipv4Addr = to.parse().expect("an address");
        let all = plan.routes.iter().chain(plan.pod_routes.iter().flatten());
        let fitting = all.filter(|(key, _)| key.destination.contains(to) && key.destination != MONITORING_RANGE);
        let best = fitting.min_by_key(|(key, _)| (key.table == MAIN_TABLE, 32 - key.destination.prefix, key.metric));
        match best.map(|(_, route)| (route.next_hop, route.mtu)) {
            None => "plain".to_owned(),
            Some((NextHop::Unreachable, _)) => "dropped".to_owned(),
            Some((_, mtu)) => mtu.map_or_else(|| "device".to_owned(), |mtu| format!("device {mtu}")),
        }
    }

    #[test]
    fn a_packet_for_the_cluster_goes_into_the_device_or_nowhere() {
        let at = |number, address: [u8; 4]| Peer { address: Some(address.into()), ..peer(number) };
        let outside = Peer { pod_cidr: "10.7.0.0/24".parse().expect("a range"), ..peer(7) };
        let twins = [at(4, [192, 168, 1, 2]), at(5, [192, 168, 1, 2])];
        let peers = [[peer(1), peer(2)], twins, [at(6, [10, 42, 2, 5]), outside]].concat();
        let plans = [(Stage::Prepared, true), (Stage::On, true), (Stage::On, false)];
        let plans = plans.map(|(stage, has_device)| plan(stage, has_device, &peers, &[peer(3)]));

        for (what, to, want) in [
            ("a pod", "10.42.2.5", ["plain", "device", "dropped"]),
            ("a pod on a narrow path", "10.42.1.5", ["plain", "device 1200", "dropped"]),
            ("a pod outside of the cluster's range", "10.7.0.5", ["plain", "device", "dropped"]),
            ("a pod of a node without a key", "10.42.3.5", ["plain", "dropped", "dropped"]),
            ("a pod of an unknown node", "10.42.77.5", ["plain", "dropped", "dropped"]),
            ("a cluster IP", "10.43.0.9", ["plain", "device", "dropped"]),
            ("the name server", "169.254.76.53", ["plain", "device", "dropped"]),
            ("a node", "192.0.2.2", ["device", "device", "dropped"]),
            ("a node on a narrow path", "192.0.2.1", ["device 1200", "device 1200", "dropped"]),
            ("a node without a key", "192.0.2.3", ["dropped"; 3]),
            ("a node that has just left", "192.0.2.8", ["dropped"; 3]),
            ("the address of two nodes", "192.168.1.2", ["dropped"; 3]),
            ("a moving address", "192.0.2.101", ["device 1200", "device 1200", "dropped"]),
            ("a moving address of a node without a key", "192.0.2.102", ["dropped"; 3]),
            ("a moving address without a holder", "192.0.2.103", ["dropped"; 3]),
            ("an outside client", "192.88.99.99", ["plain", "device 1200", "plain"]),
            ("another machine", "192.0.2.77", ["plain"; 3]),
        ] {
            assert_eq!(plans.each_ref().map(|plan| route_taken(plan, to)), want, "{what}");
        }

        let lacks = "10.42.3.0/24 at 192.0.2.3: node n3 has no key for WireGuard: upgrade its agent";
        assert_eq!(Vec::from_iter(plans[1].unreachable.values()), [lacks]);
        assert!(!plans[1].firewall_rules.nodes.contains(&[10, 42, 2, 5].into()), "a node names the address of a pod");
    }

    #[test]
    fn a_node_whose_pods_are_on_this_machine_is_no_peer() {
        let sibling = Peer { address: peer(0).address, ..peer(9) };
        let successor = Peer { pod_cidr: peer(0).pod_cidr, ..peer(2) };
        let plan = plan(Stage::On, true, &[sibling, successor], &[]);
        assert!(plan.peers.is_empty() && plan.pod_routes == Some(AgentRoutes::new()), "{plan:?}");
        let taken = "10.42.0.0/24 at 192.0.2.2: pods of this node have addresses in 10.42.0.0/24";
        assert_eq!(Vec::from_iter(plan.unreachable.values()), [taken]);
        assert_eq!(route_taken(&plan, "192.0.2.0"), "plain", "the machine's own address");
    }

    #[test]
    fn a_node_is_a_peer_although_another_link_has_the_address_of_its_bridge() {
        assert_eq!(route_taken(&plan(Stage::On, true, &[peer(9)], &[]), "10.42.9.5"), "device");
    }

    #[test]
    fn the_machine_answers_pods_from_an_address_that_the_peers_accept() {
        for (other, want) in [(peer(2), [192, 0, 2, 0]), (Peer { address: peer(0).address, ..peer(2) }, [10, 42, 0, 1])]
        {
            let routes = plan(Stage::On, true, &[peer(1), other], &[]).pod_routes.expect("routes");
            let next_hop = routes[&RouteKey::of_pods(peer(1).pod_cidr)].next_hop;
            assert_eq!(next_hop, NextHop::Device { link: 7, source: want.into() });
        }
    }

    #[test]
    fn a_join_adds_routes_and_changes_none() {
        let peers: Vec<Peer> = (10..=250).map(peer).collect();
        let [before, after] = [&peers[1..], &peers[..]].map(|peers| plan(Stage::On, true, peers, &[]));
        let all = |plan: &EncryptionPlan| -> AgentRoutes {
            plan.routes.iter().chain(plan.pod_routes.iter().flatten()).map(|(key, route)| (*key, *route)).collect()
        };
        let old = all(&before);
        let mut new = all(&after);
        assert!(old.iter().all(|(key, route)| new.remove(key) == Some(*route)));
        assert_eq!((new.len(), before.ip_rules), (4, after.ip_rules));
    }
}
