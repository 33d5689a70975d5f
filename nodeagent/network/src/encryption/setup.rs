//! Sets up and tears down the WireGuard device, and the routes and routing rules for encryption. A cluster enables
//! encryption in *stages*: `Off`, `Prepared`, `Sending` and `On`.
//!
//! After a return to `Off`, connections to other nodes' addresses that began encrypted still need the device. So the
//! device stays *frozen*, without probes and keep-alives, until it has been idle for some time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_component_base::report::chain;

use super::device::{self, Device};
use super::ip_rules::{self, RoutingTables};
use super::path_monitor::{PathMonitor, stop_keepalives};
use super::paths::{PathReport, PathState};
use super::peer::{MONITORING_RANGE, OwnNode};
use super::plan::{self, DeviceInfo, EncryptionPlan, PlanInputs};
use super::saved::{ClusterView, ViewFile};
use super::{NodeKey, PublicKey, Stage, firewall_rules, link_settings};
use crate::links::{self, Hop};
use crate::netlink::Netlink;
use crate::requests::{PacketCounts, netlink_error, packet_counts};
use crate::route_table::{self, AgentRoutes, MAIN_TABLE, NextHop, RouteKey};
use crate::routes::LocalNode;
use crate::{Cidr, NetConfig, NetError, firewall, host_firewall, source_without_vpn, sysctls};

/// The agent removes a frozen device that has carried no packet for this time.
const FROZEN_IDLE_TIME: Duration = Duration::from_secs(600);
/// How long pods cannot reach the address of a removed node. Its endpoints leave the Services in that time. The machine
/// may continue as an API server, so the time is short.
const DEPARTED_TIME: Duration = Duration::from_secs(120);

/// The problem of a machine whose view has `is_duplicate`.
const DUPLICATE_PROBLEM: &str = "another machine uses this node's WireGuard key, so the device stays down until an API \
    server accepts this one; if this is the original, turn the other off; if it is a clone, run: minictl join TOKEN \
    --name NEW-NAME";

/// The device with this node's key.
#[derive(Debug)]
struct OpenDevice {
    device: Arc<Device>,
    key: PublicKey,
    monitor: Option<PathMonitor>,
    /// For a frozen device: its counters, and the time since which they have not changed.
    idle: Option<(PacketCounts, Instant)>,
}

/// The encryption state of one node.
#[derive(Debug)]
pub(crate) struct Encryption {
    file: ViewFile,
    /// Cached, so that the key survives the deletion of its file.
    key: Option<NodeKey>,
    device: Option<OpenDevice>,
    /// Whether the kernel may still have an encryption-related device, route or rule.
    is_in_kernel: bool,
    /// The addresses of removed nodes, and when this agent noticed each removal.
    departed: BTreeMap<Ipv4Addr, Instant>,
    /// The route MTUs that the last update set, by node name.
    mtus: BTreeMap<String, u32>,
    /// The first failure of the last update.
    problem: Option<String>,
    /// Describes the traffic that a third-party routing rule diverts, and how to fix that.
    diversion: Option<String>,
    /// How often this agent has replaced a `wireguard-go` that did not respond.
    pub(crate) replacements: u64,
}

impl Encryption {
    /// Loads the state without changing anything. Also returns the view of the cluster that a previous agent run saved.
    pub(crate) fn open(netlink: &mut Netlink, config: &NetConfig) -> (Self, Option<ClusterView>) {
        let file = ViewFile::read(&config.data_dir);
        // Rules without a file mean that the file was deleted. The inverted rule exists from stage `Sending` onwards.
        let rules = ip_rules::read(netlink, RoutingTables::of(&config.bridge)).unwrap_or_default();
        let saved = file.content().cloned().or(rules.iter().any(|rule| rule.is_inverted).then(ClusterView::lost));
        let is_in_kernel = saved.is_some() || !rules.is_empty();
        let (departed, mtus) = Default::default();
        (
            Self {
                file,
                key: None,
                device: None,
                is_in_kernel,
                departed,
                mtus,
                problem: None,
                diversion: None,
                replacements: 0,
            },
            saved,
        )
    }

    /// The first step of an update: saves the view, and creates or freezes the device. Returns whether the node needs
    /// the encryption routes and rules.
    pub(crate) fn prepare_device(&mut self, netlink: &mut Netlink, config: &NetConfig, view: &mut ClusterView) -> bool {
        self.problem = None;
        self.diversion = None;
        view.has_sent |= view.stage >= Stage::Sending;
        if view.stage == Stage::Off && !(view.has_sent && !view.is_duplicate && self.keep_frozen(netlink, config)) {
            (self.device, view.has_sent, view.peers) = (None, false, Vec::new());
            view.vip_owners.clear();
            return false;
        }

        self.is_in_kernel = true;
        if let Err(error) = self.file.write(Some(view)) {
            // With an outdated stage, a boot would send all packets in plaintext. With outdated nodes, that holds only
            // for packets to the new nodes' own addresses, as for nodes that join while this machine is off.
            if self.file.content().is_none_or(|saved| saved.stage < view.stage.min(Stage::Sending)) {
                self.record_problem(chain(&error));
            } else {
                tracing::warn!(error = chain(&error), "after a boot, this node may not know all other nodes");
            }
        }

        if view.is_duplicate {
            // Without a device, the plan drops all packets for other nodes.
            self.device = None;
            if let Err(error) = device::remove(&config.bridge) {
                self.record_problem(format!("remove the WireGuard device of this copy of a node: {error}"));
            }
            self.record_problem(DUPLICATE_PROBLEM.to_owned());
        } else if view.stage != Stage::Off
            && let Err(problem) = self.ensure_device(netlink, config)
        {
            self.record_problem(problem);
            // A device that merely failed to respond keeps working.
            self.device.take_if(|open| packet_counts(netlink, open.device.name()).is_none());
        }

        true
    }

    fn ensure_device(&mut self, netlink: &mut Netlink, config: &NetConfig) -> Result<(), String> {
        if config.pod_cidr.overlaps(MONITORING_RANGE) {
            return Err(format!(
                "encryption needs the range {MONITORING_RANGE}: give the cluster another --cluster-cidr"
            ));
        }

        let key = self.load_key(config)?;
        let device = Device::ensure(&key, config.wireguard_port, &config.bridge).map_err(|error| error.to_string())?;
        self.replacements += u64::from(device.is_replacement);
        self.device.take_if(|open| open.device.index() != device.index());
        link_settings::set_addresses(netlink, &device, config.pod_cidr).map_err(|error| chain(&error))?;
        let new = OpenDevice { device: Arc::new(device), key: key.public(), monitor: None, idle: None };
        let open = self.device.get_or_insert(new);

        if open.monitor.is_none() {
            let monitor = start_monitor(&open.device, config).map_err(|error| format!("probe the paths: {error}"))?;
            (open.monitor, open.idle) = (Some(monitor), None);
            // A repair reports this failure, and tries again.
            let _ = host_firewall::add(&host_firewall::for_encryption());
        }

        // The routing rules direct the reverse path lookup to the device, even for packets that stay unencrypted.
        sysctls::loosen_reverse_path_filter().map_err(|error| format!("loosen the reverse path filter: {error}"))
    }

    fn load_key(&mut self, config: &NetConfig) -> Result<NodeKey, String> {
        let key = self.key.take().map_or_else(|| NodeKey::load_or_create(&config.data_dir), Ok);
        Ok(self.key.insert(key.map_err(|error| chain(&error))?).clone())
    }

    /// Freezes the device, if there is one. Returns whether it is still needed.
    fn keep_frozen(&mut self, netlink: &mut Netlink, config: &NetConfig) -> bool {
        self.device = self.device.take().or_else(|| {
            let device = Arc::new(Device::find(&config.bridge).ok()??);
            Some(OpenDevice { device, key: self.load_key(config).ok()?.public(), monitor: None, idle: None })
        });
        let Some(open) = &mut self.device else { return false };
        open.monitor = None;
        if open.idle.is_none()
            && let Err(error) = stop_keepalives(&open.device)
        {
            tracing::warn!(%error, "the WireGuard device may go on to send keep-alives");
        }

        let Some(counts) = packet_counts(netlink, open.device.name()) else { return false };
        is_in_use(&mut open.idle, counts, Instant::now())
    }

    /// The second step: reads the kernel's state and computes the plan. `None` if the node needs no encryption setup.
    pub(crate) fn plan(
        &mut self,
        netlink: &mut Netlink,
        config: &NetConfig,
        cluster_cidr: Option<Cidr>,
        view: &ClusterView,
        local: &LocalNode,
    ) -> Result<Option<EncryptionPlan>, NetError> {
        if view.stage == Stage::Off && self.device.is_none() {
            return Ok(None);
        }

        let tables = RoutingTables::of(&config.bridge);
        let existing = route_table::read(netlink, |key| key.table == tables.nodes || key.is_of_pods())?;
        let routed = existing.keys().filter(|key| key.table == tables.nodes).map(|key| key.destination.base);
        let departed = still_departed(&mut self.departed, routed, view, Instant::now());
        let mtus = path_mtus(&self.paths(), view, &existing);
        self.mtus = mtus.iter().map(|(node, mtu)| ((*node).to_owned(), *mtu)).collect();

        let bridges = local.links.values().filter(|link| link.name == config.bridge || link.is_pod_bridge());
        let plan = plan::decide(&PlanInputs {
            config,
            cluster_cidr,
            view,
            device: self.device.as_ref().map(|open| DeviceInfo {
                name: open.device.name(),
                index: open.device.index(),
                own: OwnNode { key: open.key, pod_cidr: config.pod_cidr, cluster_cidr, address: view.address },
            }),
            bridges: bridges.map(|link| (link.name.clone(), link.index)).collect(),
            first_priority: ip_rules::first_priority(&ip_rules::read_all(netlink)?),
            addresses: &local.addresses,
            private_address: view.address.and_then(|public| private_address(netlink, public)),
            departed,
            mtus,
        });
        if let Some(open) = self.device.as_ref().filter(|_| view.nodes.is_some())
            && let Err(error) = link_settings::set_mtu(netlink, &open.device, config, local, &plan.peers)
        {
            self.record_problem(chain(&error));
        }

        Ok(Some(plan))
    }

    /// The last step, after the firewall rules: applies the plan to the kernel. Without a plan, it removes everything.
    /// While the nodes are unknown, the device keeps the peers and the routes of an earlier agent.
    ///
    /// # Errors
    /// An error from netlink.
    pub(crate) fn apply(
        &mut self,
        netlink: &mut Netlink,
        config: &NetConfig,
        plan: Option<&EncryptionPlan>,
        view: &ClusterView,
        rules_error: Option<&io::Error>,
    ) -> Result<(), NetError> {
        let Some(plan) = plan else { return self.remove(netlink, &config.bridge) };
        if let Some(error) = rules_error {
            self.record_problem(format!("create firewall rules with nft: {error}"));
        }
        // Each part drops or encrypts packets by itself, so a failure of one must not prevent the others from being
        // applied.
        let tables = RoutingTables::of(&config.bridge);
        let knows_nodes = view.nodes.is_some();
        // A kernel without routing rules has only the main table. It would put the routes to the nodes' addresses
        // there, and cut the machine off.
        let has_tables = !ip_rules::read_all(netlink)?.is_empty();
        let is_possible = |key: &RouteKey| tables.owns(key) && (has_tables || key.table == MAIN_TABLE);

        // The routing rules that confine cluster traffic drop whatever the agent's table has no route for. So they are
        // added after its routes, and removed before them.
        let own_routing = if view.stage >= Stage::Sending {
            let routes = set_routes(netlink, &plan.routes, is_possible, knows_nodes);
            ip_rules::set(netlink, tables, &plan.ip_rules).and(routes)
        } else {
            let rules = ip_rules::set(netlink, tables, &plan.ip_rules);
            rules.and(set_routes(netlink, &plan.routes, is_possible, knows_nodes))
        };

        if knows_nodes
            && let Some((monitor, own)) = self.monitor().zip(plan.own)
            && let Err(error) = monitor.set_peers(own, view.is_behind_nat, &plan.peers)
        {
            self.record_problem(error.to_string());
        }
        let pod_routes =
            plan.pod_routes.as_ref().map(|all| set_routes(netlink, all, RouteKey::is_of_pods, knows_nodes));
        if let Err(error) = own_routing.and(pod_routes.unwrap_or(Ok(()))) {
            self.record_problem(chain(&error));
        }

        if let Some(range) = diverted_range(netlink, config, plan) {
            let diversion = format!(
                "a routing rule of another program takes the packets for {range}: give it a priority above {} (see \
                 `ip rule`)",
                ip_rules::PRIORITIES
            );

            // In encryption stage `On`, the firewall drops these packets. All others arrive, so the node must stay
            // ready.
            if view.stage == Stage::On {
                self.diversion = Some(diversion);
            } else {
                self.record_problem(diversion);
            }
        }
        Ok(())
    }

    fn remove(&mut self, netlink: &mut Netlink, bridge: &str) -> Result<(), NetError> {
        if !self.is_in_kernel {
            return Ok(());
        }

        remove_from_kernel(netlink, bridge)?;
        firewall::nft(&firewall_rules::removal(&firewall::table_name(bridge))).map_err(NetError::Rules)?;

        // The unencrypted routes must not wait for the disk. The next update tries again.
        match self.file.write(None) {
            Ok(()) => self.is_in_kernel = false,
            Err(error) => tracing::warn!(error = chain(&error), "after a boot, this node may begin in a former stage"),
        }
        Ok(())
    }

    /// Records a failure of the current update.
    pub(crate) fn record_problem(&mut self, problem: String) {
        self.problem.get_or_insert(problem);
    }

    /// Whether the device has failed, or a path's MTU differs from that of its routes.
    pub(crate) fn needs_update(&self) -> bool {
        let has_new_mtu =
            |path: &PathReport| path.state == PathState::Works && path.mtu != self.mtus.get(&path.node).copied();
        self.monitor().is_some_and(PathMonitor::take_failure)
            || self.problem.is_some()
            || self.paths().iter().any(has_new_mtu)
    }

    fn monitor(&self) -> Option<&PathMonitor> {
        self.device.as_ref()?.monitor.as_ref()
    }

    pub(crate) fn key(&self) -> Option<PublicKey> {
        self.key.as_ref().map(NodeKey::public)
    }

    /// Why the node has not reached its stage.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Why the node drops some packets of pods, although it encrypts.
    pub(crate) fn diversion(&self) -> Option<&str> {
        self.diversion.as_deref()
    }

    /// Empty without a device.
    pub(crate) fn implementation(&self) -> &'static str {
        self.device.as_ref().map_or("", |open| open.device.implementation().as_str())
    }

    /// The paths to all peers. A frozen device has none.
    pub(crate) fn paths(&self) -> Vec<PathReport> {
        self.monitor().map(PathMonitor::report).unwrap_or_default()
    }
}

/// Removes the device, the routing rules, the routes that [`RoutingTables::owns`], and the rules in the host's iptables
/// chains.
pub(crate) fn remove_from_kernel(netlink: &mut Netlink, bridge: &str) -> Result<(), NetError> {
    let tables = RoutingTables::of(bridge);
    ip_rules::set(netlink, tables, &[])?;
    device::remove(bridge).map_err(|e| netlink_error("remove the WireGuard device for", bridge, e))?;
    if let Err(error) = host_firewall::remove(&host_firewall::for_encryption()) {
        tracing::debug!(%error, "the machine's rules for WireGuard are not removed");
    }
    route_table::remove(netlink, |key| tables.owns(key))
}

/// The machine's address into which a router translates `public`. `None` if the machine has that address itself.
fn private_address(netlink: &mut Netlink, public: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V4(ip) = public else { return None };
    let hop = link_settings::hop_to(netlink, public)?;
    source_without_vpn(ip).or(hop.source)
}

/// A destination whose packets bypass their route, because a third-party rule leaves no higher priority free for the
/// agent's rules.
fn diverted_range(netlink: &mut Netlink, config: &NetConfig, plan: &EncryptionPlan) -> Option<Cidr> {
    let is_crowded = plan.ip_rules.iter().any(|rule| rule.priority == ip_rules::EARLIEST_PRIORITY);
    if !is_crowded {
        return None;
    }

    let tables = RoutingTables::of(&config.bridge);
    let own_routes =
        plan.routes.iter().filter(|(key, _)| key.table == tables.nodes || key.destination == config.pod_cidr);
    for (key, route) in plan.pod_routes.as_ref()?.iter().chain(own_routes) {
        let NextHop::Device { link, .. } = route.next_hop else { continue };

        let response = netlink.get(links::look_up_route_from(config.pod_cidr.gateway(), key.destination.base));
        let hop = response.ok().as_ref().and_then(Hop::of);
        if hop.is_none_or(|hop| hop.link != link && !hop.is_local) {
            return Some(key.destination);
        }
    }
    None
}

fn start_monitor(device: &Arc<Device>, config: &NetConfig) -> io::Result<PathMonitor> {
    let changed = Arc::clone(&config.paths_changed);
    PathMonitor::start(Arc::clone(device), config.pod_cidr, move || changed.notify_one())
}

/// Sets the routes with selected keys. Without `knows_nodes`, it removes only unencrypted routes.
fn set_routes(
    netlink: &mut Netlink,
    wanted: &AgentRoutes,
    is_selected: impl Fn(&RouteKey) -> bool,
    knows_nodes: bool,
) -> Result<(), NetError> {
    let existing = route_table::read(netlink, &is_selected)?;
    let is_secret = |hop| matches!(hop, NextHop::Device { .. } | NextHop::Unreachable);
    let retained = existing.iter().filter(|(_, route)| !knows_nodes && is_secret(route.next_hop));
    let wanted =
        retained.chain(wanted).filter(|(key, _)| is_selected(key)).map(|(key, route)| (*key, *route)).collect();
    let refused = route_table::change(netlink, &existing, &wanted)?.into_iter().next();
    refused.map_or(Ok(()), |(to, error)| Err(netlink_error("add the route to", &to.to_string(), error)))
}

/// Records the counters of a frozen device. Returns whether they have changed within [`FROZEN_IDLE_TIME`].
fn is_in_use(idle: &mut Option<(PacketCounts, Instant)>, counts: PacketCounts, now: Instant) -> bool {
    idle.take_if(|(before, _)| *before != counts);
    now < idle.get_or_insert((counts, now)).1 + FROZEN_IDLE_TIME
}

/// The addresses that have a route, and have been a node address or a virtual IP within [`DEPARTED_TIME`]. The routes
/// are the record, so a restart of the agent forgets no address.
fn still_departed(
    departed: &mut BTreeMap<Ipv4Addr, Instant>,
    routed: impl Iterator<Item = Ipv4Addr>,
    view: &ClusterView,
    now: Instant,
) -> BTreeSet<Ipv4Addr> {
    if view.nodes.is_none() {
        return routed.collect();
    }
    let present: BTreeSet<IpAddr> = view.nodes().iter().filter_map(|node| node.address).collect();
    let removed = routed.filter(|ip| !present.contains(&IpAddr::V4(*ip)) && !view.vip_owners.contains_key(ip));
    *departed = removed.map(|ip| (ip, departed.get(&ip).copied().unwrap_or(now))).collect();
    departed.iter().filter(|(_, since)| now < **since + DEPARTED_TIME).map(|(ip, _)| *ip).collect()
}

/// The reduced path MTUs. A new path monitor knows none, so a route keeps its MTU until its path works.
fn path_mtus<'a>(paths: &[PathReport], view: &'a ClusterView, existing: &AgentRoutes) -> BTreeMap<&'a str, u32> {
    let working = paths.iter().filter(|path| path.state == PathState::Works);
    let found: BTreeMap<&str, Option<u32>> = working.map(|path| (path.node.as_str(), path.mtu)).collect();
    let mtus = view.peers.iter().filter_map(|peer| {
        let route = existing.get(&RouteKey::of_pods(peer.pod_cidr));
        let retained =
            route.filter(|route| matches!(route.next_hop, NextHop::Device { .. })).and_then(|route| route.mtu);
        Some((peer.name.as_str(), found.get(peer.name.as_str()).copied().unwrap_or(retained)?))
    });
    mtus.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::plan::tests::{node_of, peer};

    #[test]
    fn a_frozen_device_is_removed_after_ten_idle_minutes() {
        let start = Instant::now();
        let mut idle = None;
        for (seconds, sent, want) in [(0, 5, true), (599, 5, true), (700, 6, true), (1_299, 6, true), (1_300, 6, false)]
        {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(is_in_use(&mut idle, PacketCounts { received: 1, sent }, now), want, "after {seconds} s");
        }
    }

    #[test]
    fn the_address_of_a_removed_node_stays_closed_for_two_minutes() {
        let start = Instant::now();
        let mut departed = BTreeMap::new();
        let routed = [Ipv4Addr::new(192, 0, 2, 1)];

        // The time, whether the node exists, and whether its address counts as departed.
        for (seconds, exists, want) in
            [(0, false, true), (100, true, false), (200, false, true), (319, false, true), (320, false, false)]
        {
            let nodes = Some(Vec::from_iter(exists.then(|| node_of(&peer(1)))));
            let view = ClusterView { nodes, ..ClusterView::default() };
            let closed = still_departed(&mut departed, routed.into_iter(), &view, start + Duration::from_secs(seconds));
            assert_eq!(!closed.is_empty(), want, "after {seconds} s");
        }

        let late = start + Duration::from_secs(400);
        assert_eq!(still_departed(&mut departed, routed.into_iter(), &ClusterView::lost(), late), routed.into());
    }
}
