//! Makes the bridge, connects pods to it, and keeps the routes and packet rules of the pod network.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressAttribute;
use netlink_packet_route::route::RouteProtocol;
use nix::errno::Errno;
use sha2::{Digest as _, Sha256};

use super::cidr::mac_of;
use super::ipam::{Ipam, check_uid};
use super::links::{self, Link, VethPair};
use super::netlink::Netlink;
use super::policies::frames;
use super::ports::{PortForward, PortForwards, PortMapping};
use super::reachability::{ProbedNodes, Reachability};
use super::requests::{
    all_links, creation_error, delete_link, delete_link_named, find_link, ignore_errno, is_errno, netlink_error,
};
use super::routes::{self, NodeRoute, Tunnel};
use super::{ApiForward, Attachment, Cidr, NetError, Netns, conntrack, echo, firewall, inspect};

/// The name of the interface inside every pod.
const POD_IFNAME: &str = "eth0";
/// Interface index of `lo`, the same in every network namespace.
const LOOPBACK: u32 = 1;
/// The prefix of the alias of each of the agent's veths. The pod's uid follows the prefix.
const ALIAS: &str = "minipod:";
/// Number of names that are tried for a pod's veth. Each name has a hash of 48 bits, so the first name is almost always
/// free.
const MAX_VETH_NAMES: u32 = 8;
/// The kernel removes a veth with its pod's network namespace, within some 30 ms. The agent removes a veth that still
/// exists after this time.
const VETH_REMOVAL_TIME: Duration = Duration::from_millis(500);

/// The settings of the node's pod network.
#[derive(Debug, Clone)]
pub struct NetConfig {
    /// Name of the bridge: letters, digits, `-`, `_`, `.`; at most 15 bytes.
    pub bridge: String,
    /// The node's pod CIDR. Its first usable address is the bridge's.
    pub pod_cidr: Cidr,
    /// The CIDR of all pods in the cluster, if known. Packets within it keep their source address.
    pub cluster_cidr: Option<Cidr>,
    /// The address that other nodes use for this node, if known.
    pub node_ip: Option<IpAddr>,
    /// When packets to pods of other nodes go through the tunnel, which wraps them in UDP (VXLAN).
    pub tunnel: Tunnel,
    /// The UDP port of the tunnel, the same on all nodes.
    pub tunnel_port: u16,
    /// The agent's data directory, for the records of addresses and ports.
    pub data_dir: PathBuf,
    /// MTU of the pods' interfaces, in bytes; `None`: the kernel's default (1500).
    pub mtu: Option<u32>,
    /// Where the node forwards the API calls of pods, if that is known.
    pub api: Option<ApiForward>,
}

#[cfg(test)]
impl NetConfig {
    /// Settings for a test, otherwise with the defaults of the agent's flags.
    pub(crate) fn of_test(bridge: &str, data_dir: &std::path::Path, pod_cidr: &str) -> Self {
        Self {
            bridge: bridge.to_owned(),
            pod_cidr: pod_cidr.parse().expect("a range"),
            cluster_cidr: None,
            node_ip: None,
            tunnel: Tunnel::Needed,
            tunnel_port: 7659,
            data_dir: data_dir.to_owned(),
            mtu: None,
            api: None,
        }
    }
}

/// The network settings of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNetwork {
    /// The pod's only address.
    pub ip: Ipv4Addr,
    /// The veth's other end, on the node.
    pub host_ifname: String,
}

/// The result of a probe of the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeOutcome {
    /// Whether the set of nodes that need the tunnel has changed. [`Network::restore_routes`] changes the routes
    /// accordingly.
    pub has_new_paths: bool,
    /// Whether the path to some nodes is still undecided. If so, the next probe should come soon.
    pub is_undecided: bool,
}

/// The pod network of this node. Its methods may be called from any thread and are idempotent. They block: most of them
/// for a few milliseconds, longer if they run `nft` or `iptables`, and [`Network::probe_nodes`] for up to two seconds.
#[derive(Debug)]
pub struct Network {
    shared: Arc<Shared>,
    reaper: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    config: NetConfig,
    bridge_index: u32,
    state: Mutex<State>,
    /// Notified when `State::detached` or `State::closed` changes.
    changed: Condvar,
}

/// One lock guards everything. Several locks would not help much, because the kernel has a single lock for its links
/// too.
#[derive(Debug)]
struct State {
    netlink: Netlink,
    ipam: Ipam,
    ports: PortForwards,
    cluster: Option<Cidr>,
    api: Option<ApiForward>,
    node_ip: Option<IpAddr>,
    /// The other nodes, from the last [`Network::set_routes`]; `None` until the first call after this agent started.
    /// Until that call, the existing routes stay.
    nodes: Option<Vec<NodeRoute>>,
    /// The nodes that the packet rules let send into the tunnel.
    peers: Vec<Ipv4Addr>,
    /// The results of the probes of other nodes.
    probed_nodes: ProbedNodes,
    /// The nodes that were reached through the tunnel when this agent started. Packets to them keep going through the
    /// tunnel, so that open connections of pods do not break.
    tunnelled_before: BTreeSet<Ipv4Addr>,
    /// Detached pods whose veth may still exist, by uid, each with the time of its detach.
    detached: BTreeMap<String, Instant>,
    /// The result of the last attempt to set up forwarding and the packet rules.
    rules_outcome: Result<(), String>,
    closed: bool,
}

impl Network {
    /// Makes the bridge with its address, turns on forwarding and masquerade, and reads the records of addresses and
    /// ports. If forwarding or masquerade cannot be turned on, [`Network::rules_outcome`] says why.
    ///
    /// # Errors
    /// When the bridge cannot be made or the records cannot be read.
    pub fn open(config: NetConfig) -> Result<Self, NetError> {
        check_bridge_name(&config.bridge)?;
        let mut netlink = Netlink::open().map_err(|e| netlink_error("open a netlink socket for", &config.bridge, e))?;
        let bridge_index = ensure_bridge(&mut netlink, &config)?;
        let ipam = Ipam::open(&config.data_dir, config.pod_cidr)?;
        let ports = PortForwards::open(&config.data_dir)?;
        // Removes a tunnel device with another port, because the packet rules will guard only the configured port.
        routes::find_tunnel(&mut netlink, &config)?;
        let peers = routes::peers(&mut netlink, &config)?;
        let tunnelled_before = routes::tunnelled(&mut netlink)?;
        let mut state = State {
            netlink,
            ipam,
            ports,
            cluster: config.cluster_cidr,
            api: config.api,
            node_ip: config.node_ip,
            nodes: None,
            peers,
            probed_nodes: ProbedNodes::default(),
            tunnelled_before,
            detached: BTreeMap::new(),
            rules_outcome: Ok(()),
            closed: false,
        };
        let applied = firewall::apply(&config, &state.rules());
        state.rules_outcome = firewall::prepare_machine(&config).and(applied).map_err(|error| error.to_string());
        let state = Mutex::new(state);
        let shared = Arc::new(Shared { config, bridge_index, state, changed: Condvar::new() });
        shared.group_veths()?;
        let reaper = thread::Builder::new().name("veth-reaper".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || shared.reap()
        });
        let reaper = reaper.map_err(|e| netlink_error("start the reaper of", &shared.config.bridge, e))?;
        Ok(Self { shared, reaper: Some(reaper) })
    }

    /// Gives the pod an address before [`Network::attach`]. A new address is none of `avoided`.
    ///
    /// # Errors
    /// [`NetError::Exhausted`] when no address is free, or when the address book cannot be written.
    pub fn reserve(&self, uid: &str, avoided: &BTreeSet<Ipv4Addr>) -> Result<Ipv4Addr, NetError> {
        self.shared.lock().ipam.reserve_except(uid, avoided)
    }

    /// Gives the pod an address, connects its network namespace to the bridge, and forwards its `hostPort`s. The same
    /// uid gets the same address until [`Network::detach`].
    ///
    /// # Errors
    /// [`NetError::Exhausted`] when no address is free, or an error of netlink or nft. The address stays reserved then.
    pub fn attach(&self, uid: &str, netns: &Netns, mappings: &[PortMapping]) -> Result<PodNetwork, NetError> {
        check_uid(uid)?;
        let mut inside =
            Netlink::open_in(netns).map_err(|e| netlink_error("enter the network namespace of pod", uid, e))?;
        let (ip, host_ifname, pod_index) = {
            let mut state = self.shared.lock();
            state.detached.remove(uid);
            let ip = state.ipam.reserve(uid)?;
            let (name, index) = self.shared.connect(&mut state.netlink, &mut inside, uid, ip, netns)?;
            let hairpin = state.netlink.call(links::set_hairpin(&name), 0);
            hairpin.map_err(|e| netlink_error("turn frames around on veth", &name, e))?;
            (ip, name, index)
        };
        configure_inside(&mut inside, uid, pod_index, ip, self.shared.config.pod_cidr)?;
        let forwards = mappings.iter().map(|mapping| PortForward { mapping: *mapping, pod_ip: ip }).collect();
        self.shared.set_forwards(uid, forwards)?;
        Ok(PodNetwork { ip, host_ifname })
    }

    /// Changes the `hostPort`s of a pod that is attached. If they stay the same, open connections are not touched.
    ///
    /// # Errors
    /// An error of nft.
    pub fn change_ports(&self, uid: &str, mappings: &[PortMapping]) -> Result<(), NetError> {
        let Some(pod_ip) = self.address(uid) else { return Ok(()) };
        let forwards: Vec<PortForward> = mappings.iter().map(|it| PortForward { mapping: *it, pod_ip }).collect();
        let is_unchanged = self.shared.lock().ports.of(uid).iter().eq(&forwards);
        if is_unchanged { Ok(()) } else { self.shared.set_forwards(uid, forwards) }
    }

    /// The node's pod CIDR, and the cluster's if it is known.
    #[must_use]
    pub fn ranges(&self) -> (Cidr, Option<Cidr>) {
        (self.shared.config.pod_cidr, self.shared.lock().cluster)
    }

    /// The UDP port of the tunnel, and the ports of the node that are forwarded to pods.
    pub(super) fn own_ports(&self) -> (u16, Vec<PortForward>) {
        (self.shared.config.tunnel_port, self.shared.lock().ports.all())
    }

    /// Whether a pod has this TCP port of the node as its `hostPort`, at an address that other machines reach.
    #[must_use]
    pub fn forwards_tcp(&self, port: u16) -> bool {
        self.own_ports().1.iter().any(|forward| forward.mapping.host_port == port && forward.mapping.is_public_tcp())
    }

    /// The pod's address, if it has one.
    #[must_use]
    pub fn address(&self, uid: &str) -> Option<Ipv4Addr> {
        self.shared.lock().ipam.get(uid)
    }

    /// The uid of the pod that has this address.
    #[must_use]
    pub fn holder(&self, address: Ipv4Addr) -> Option<String> {
        self.shared.lock().ipam.holder(address).map(str::to_owned)
    }

    /// Frees the pod's address and ports. Call it when the pod's network namespace is deleted or about to be deleted:
    /// the kernel removes the veth together with the namespace. A background thread removes a veth that still exists
    /// half a second later.
    ///
    /// # Errors
    /// When the records of addresses and ports cannot be written, or an error of nft.
    pub fn detach(&self, uid: &str) -> Result<(), NetError> {
        check_uid(uid)?;
        self.shared.set_forwards(uid, Vec::new())?;
        let mut state = self.shared.lock();
        state.ipam.release(uid)?;
        state.detached.insert(uid.to_owned(), Instant::now());
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Frees the addresses and ports of all pods that are not `live`, and removes their veths. Returns the uids of the
    /// removed pods that had an address or a veth. A pod must be in `live` from before its `attach` until after its
    /// `detach`.
    ///
    /// `live` is called under the lock, while no pod can be attached. So a new pod is either in the set that `live`
    /// returns, or has no address yet.
    ///
    /// # Errors
    /// When the address book or the links cannot be read.
    pub fn reconcile(&self, live: impl FnOnce() -> HashSet<String>) -> Result<Vec<String>, NetError> {
        let mut state = self.shared.lock();
        let live = &live();
        let mut dead = state.ipam.reconcile(live)?;
        if state.ports.reconcile(live)? {
            firewall::apply(&self.shared.config, &state.rules()).map_err(NetError::Ports)?;
        }
        let names: HashSet<String> = live.iter().flat_map(|uid| veth_names(uid)).collect();
        for link in self.shared.veths(&mut state.netlink)? {
            match link.alias.strip_prefix(ALIAS) {
                Some(uid) if live.contains(uid) => continue,
                Some(uid) if !dead.iter().any(|d| d == uid) => dead.push(uid.to_owned()),
                // The veth belongs to a live pod. The agent was killed after it made the veth and before it set the
                // alias.
                None if names.contains(&link.name) => continue,
                _ => {}
            }
            delete_link(&mut state.netlink, &link)?;
        }
        Ok(dead)
    }

    /// Reads the veths from the kernel and the reserved addresses from the disk, and groups them by the pod's uid. This
    /// does not use the agent's in-memory state, and takes no lock.
    ///
    /// # Errors
    /// When the links or the address book cannot be read.
    pub fn attachments(&self) -> Result<BTreeMap<String, Attachment>, NetError> {
        let config = &self.shared.config;
        let mut netlink = Netlink::open().map_err(|e| netlink_error("open a netlink socket for", &config.bridge, e))?;
        let mut all: BTreeMap<String, Attachment> = BTreeMap::new();
        for link in self.shared.veths(&mut netlink)? {
            // A veth without an alias belongs to no known pod, so its name stands for the uid.
            let uid = link.alias.strip_prefix(ALIAS).unwrap_or(&link.name).to_owned();
            all.entry(uid).or_default().veths.push(link.name);
        }
        for (uid, ip) in inspect::reserved(&config.data_dir)? {
            all.entry(uid).or_default().reserved.push(ip);
        }
        Ok(all)
    }

    /// The addresses of the node's pod CIDR that a pod's network namespace has. Empty for the node's own namespace.
    ///
    /// # Errors
    /// When the namespace cannot be entered or read.
    pub fn addresses_in(&self, netns: &Netns) -> io::Result<Vec<Ipv4Addr>> {
        let answers = Netlink::open_in(netns)?.dump(links::all_addresses())?;
        let all = answers.iter().filter_map(links::own_address).map(|(ip, _)| ip);
        // The bridge's address does not count as a pod address.
        Ok(all.filter(|ip| self.shared.config.pod_cidr.pod_number(*ip).is_some()).collect())
    }

    /// Whether no pod has an address.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.shared.lock().ipam.is_empty()
    }

    /// Sets the CIDR of all pods in the cluster. From now on packets within it keep their source address.
    ///
    /// # Errors
    /// An error of nft.
    pub fn set_cluster(&self, cluster: Option<Cidr>) -> Result<(), NetError> {
        let mut state = self.shared.lock();
        if std::mem::replace(&mut state.cluster, cluster) == cluster {
            return Ok(());
        }
        firewall::apply(&self.shared.config, &state.rules()).map_err(NetError::Rules)
    }

    /// Sets where the node forwards the API calls of pods. Open connections keep their API server.
    ///
    /// # Errors
    /// An error of nft. [`Network::repair`] tries again.
    pub fn set_api(&self, api: Option<ApiForward>) -> Result<(), NetError> {
        let mut state = self.shared.lock();
        if std::mem::replace(&mut state.api, api) == api {
            return Ok(());
        }
        firewall::apply(&self.shared.config, &state.rules()).map_err(NetError::Rules)
    }

    /// Sets the address that other nodes use for this node. It takes effect when the agent makes the routes the next
    /// time.
    pub fn set_node_ip(&self, node_ip: Option<IpAddr>) {
        self.shared.lock().node_ip = node_ip;
    }

    /// Makes exactly these routes to the pods of other nodes. If one route fails, the others are still made.
    ///
    /// # Errors
    /// [`NetError::Unreachable`] when the pods of some nodes cannot be reached; it names these nodes. Otherwise an
    /// error of netlink or nft.
    pub fn set_routes(&self, nodes: &[NodeRoute]) -> Result<(), NetError> {
        let mut state = self.shared.lock();
        state.nodes = Some(nodes.to_vec());
        let State { probed_nodes, tunnelled_before, .. } = &mut *state;
        probed_nodes.set_nodes(nodes, tunnelled_before);
        self.shared.update_routes(&mut state, false)
    }

    /// Recreates missing routes. The kernel removes routes together with their link.
    ///
    /// # Errors
    /// As [`Network::set_routes`].
    pub fn restore_routes(&self) -> Result<(), NetError> {
        self.shared.update_routes(&mut self.shared.lock(), false)
    }

    /// Probes other nodes with echo requests over the pod network. Blocks for two seconds at most.
    ///
    /// # Errors
    /// When the agent may not send echo requests.
    pub fn probe_nodes(&self) -> Result<ProbeOutcome, NetError> {
        let Shared { config, .. } = &*self.shared;
        let nodes = self.shared.lock().probed_nodes.next_to_probe();
        // Runs without the lock, because it may take two seconds.
        let answers = echo::probe(config.pod_cidr.gateway(), &nodes).map_err(NetError::Probe)?;
        let probed_nodes = &mut self.shared.lock().probed_nodes;
        let has_new_paths = probed_nodes.record(&answers, config.tunnel);
        if has_new_paths {
            let tunnel = probed_nodes.tunnelled();
            tracing::info!(
                ?tunnel,
                "the network does not carry packets of pods to every node: these nodes get them through the tunnel"
            );
        }
        Ok(ProbeOutcome { has_new_paths, is_undecided: probed_nodes.is_undecided() })
    }

    /// Whether the pods of other nodes can be reached, according to the probes so far.
    #[must_use]
    pub fn reachability(&self) -> Reachability {
        let state = self.shared.lock();
        if state.nodes.is_none() {
            Reachability::Unknown
        } else {
            state.probed_nodes.reachability(self.shared.config.tunnel)
        }
    }

    /// Whether [`Network::open`] or the last [`Network::repair`] has set up forwarding and the packet rules.
    ///
    /// # Errors
    /// A text that names the missing program or the failed step.
    pub fn rules_outcome(&self) -> Result<(), String> {
        self.shared.lock().rules_outcome.clone()
    }

    /// Restores forwarding, packet rules and routes, which other programs may have changed.
    ///
    /// # Errors
    /// As [`Network::set_routes`].
    pub fn repair(&self) -> Result<(), NetError> {
        // The next two calls run without the lock, because iptables waits while another program changes the rules.
        let prepared = firewall::prepare_machine(&self.shared.config);
        let were_gone =
            firewall::table_exists(&firewall::table_name(&self.shared.config.bridge)).is_ok_and(|there| !there);
        let mut state = self.shared.lock();
        let repaired = self.shared.update_routes(&mut state, true);
        state.rules_outcome = match (&prepared, &repaired) {
            (Err(error), _) | (_, Err(NetError::Rules(error))) => Err(error.to_string()),
            _ => Ok(()),
        };
        if were_gone {
            // Connections that began while the rules were missing have no address translation. The kernel does not add
            // it later, so the agent deletes the kernel's entries for these connections.
            let ports: Vec<(u8, u16)> = state.ports.all().iter().filter_map(PortForward::conntrack_key).collect();
            let pods = self.shared.config.pod_cidr;
            delete_connections(|opened| pods.contains(opened.from) || ports.contains(&(opened.protocol, opened.port)));
        }
        repaired
    }
}

/// Removes the packet rules, the routes, the tunnel and the bridge of an agent that does not run. The links of its pods
/// go away with the pods' namespaces.
///
/// # Errors
/// An error of netlink.
pub fn remove_from_machine(bridge: &str) -> Result<(), NetError> {
    check_bridge_name(bridge)?;
    firewall::disable(bridge);
    frames::remove(bridge);
    let netlink = &mut Netlink::open().map_err(|error| netlink_error("open", "netlink", error))?;
    routes::remove_all(netlink)?;
    delete_link_named(netlink, &routes::tunnel_name(bridge))?;
    delete_link_named(netlink, bridge)
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(reaper) = self.reaper.take() {
            // An error would mean that the thread has panicked. Outside of tests a panic ends the whole process.
            let _ = reaper.join();
        }
    }
}

impl State {
    fn rules(&self) -> firewall::RuleInputs {
        firewall::RuleInputs {
            cluster: self.cluster,
            forwards: self.ports.all(),
            peers: self.peers.clone(),
            api: self.api,
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes exactly these port forwards for the pod. It holds the lock while `nft` runs, so that older rules never
    /// replace newer ones. Other threads seldom have to wait for that, because few pods have a `hostPort`.
    fn set_forwards(&self, uid: &str, forwards: Vec<PortForward>) -> Result<(), NetError> {
        let mut state = self.lock();
        let none = forwards.is_empty();
        let ports: Vec<(u8, u16)> =
            state.ports.of(uid).iter().chain(&forwards).filter_map(PortForward::conntrack_key).collect();
        if !state.ports.set(uid, forwards)? && none {
            return Ok(());
        }
        // The rules are made again even if the ports are recorded already: an earlier call may have recorded them and
        // then failed to make the rules.
        firewall::apply(&self.config, &state.rules()).map_err(NetError::Ports)?;
        if !ports.is_empty() {
            delete_connections(|opened| ports.contains(&(opened.protocol, opened.port)));
        }
        Ok(())
    }

    /// Makes the routes to the other nodes. The packet rules come first, so that there is no moment in which hosts
    /// other than nodes can send into the tunnel.
    fn update_routes(&self, state: &mut State, rules_may_be_gone: bool) -> Result<(), NetError> {
        let plan = match &state.nodes {
            Some(nodes) => {
                let known = (state.node_ip, state.probed_nodes.tunnelled());
                Some(routes::plan(&mut state.netlink, &self.config, known, nodes)?)
            }
            None => None,
        };
        let peers = plan.as_ref().map_or_else(|| state.peers.clone(), routes::Plan::peers);
        if peers != state.peers || rules_may_be_gone {
            state.peers = peers;
            firewall::apply(&self.config, &state.rules()).map_err(NetError::Rules)?;
        }
        plan.map_or(Ok(()), |plan| routes::apply(&mut state.netlink, &self.config, plan))
    }

    /// Connects the pod to the bridge with a veth pair. Returns the name of the node's end, and the interface index of
    /// the pod's end. Reuses an existing pair if it is complete and belongs to the pod's present sandbox.
    fn connect(
        &self,
        host: &mut Netlink,
        inside: &mut Netlink,
        uid: &str,
        ip: Ipv4Addr,
        netns: &Netns,
    ) -> Result<(String, u32), NetError> {
        let alias = format!("{ALIAS}{uid}");
        for name in veth_names(uid) {
            if let Some(link) = self.create(host, &name, &alias, ip, netns)? {
                let here = link.master == Some(self.bridge_index);
                let ours = link.alias == alias || (link.alias.is_empty() && here);
                if !ours {
                    continue;
                }
                let pod = find_link(inside, POD_IFNAME)?;
                if let Some(pod) = pod.filter(|p| here && p.peer == Some(link.index) && p.mac == mac_of(ip)) {
                    mark(host, &name, &alias)?;
                    return Ok((name, pod.index));
                }
                // This veth belongs to an earlier sandbox of the pod, and the kernel has not removed it yet.
                delete_link(host, &link)?;
                if self.create(host, &name, &alias, ip, netns)?.is_some() {
                    continue;
                }
            }
            let pod = find_link(inside, POD_IFNAME)?
                .ok_or_else(|| netlink_error("find eth0 of pod", uid, Errno::ENODEV.into()))?;
            return Ok((name, pod.index));
        }
        Err(netlink_error("find a free veth name for pod", uid, Errno::EEXIST.into()))
    }

    /// Makes a veth and sets its alias. If there is a link with this name already, returns that link instead.
    fn create(
        &self,
        host: &mut Netlink,
        name: &str,
        alias: &str,
        ip: Ipv4Addr,
        netns: &Netns,
    ) -> Result<Option<Link>, NetError> {
        let pair = VethPair {
            host_name: name,
            host_group: frames::group_of(ip),
            bridge_index: self.bridge_index,
            pod_name: POD_IFNAME,
            pod_mac: mac_of(ip),
            mtu: self.config.mtu,
        };
        match host.call(links::create_pair(&pair, netns), NLM_F_CREATE | NLM_F_EXCL) {
            Ok(()) => mark(host, name, alias).map(|()| None),
            Err(error) if is_errno(&error, Errno::EEXIST) => match find_link(host, name)? {
                Some(link) => Ok(Some(link)),
                // The node has no such link. So the name that exists already is eth0 inside the pod.
                None => Err(netlink_error("create eth0 for", name, error)),
            },
            Err(error) => Err(creation_error("create veth", "veth", name, error)),
        }
    }

    /// Puts the veths of running pods into their groups. Agents before version 0.1.2 have made them without one.
    fn group_veths(&self) -> Result<(), NetError> {
        let state = &mut *self.lock();
        for link in self.veths(&mut state.netlink)? {
            let Some(ip) = link.alias.strip_prefix(ALIAS).and_then(|uid| state.ipam.get(uid)) else { continue };
            let grouped = state.netlink.call(links::set_group(&link.name, frames::group_of(ip)), 0);
            // The veth of a pod that ends may be gone by now.
            ignore_errno(grouped, Errno::ENODEV).map_err(|e| netlink_error("set the group of veth", &link.name, e))?;
        }
        Ok(())
    }

    /// The agent's veths on this bridge.
    fn veths(&self, netlink: &mut Netlink) -> Result<Vec<Link>, NetError> {
        let all = all_links(netlink)?;
        let ours = |link: &Link| {
            link.master == Some(self.bridge_index)
                && (link.alias.starts_with(ALIAS) || link.alias.is_empty() && link.name.starts_with(VETH))
        };
        Ok(all.into_iter().filter(ours).collect())
    }

    /// Removes veths that still exist some time after their pods' detach. Returns when the network is closed.
    fn reap(&self) {
        let mut state = self.lock();
        while !state.closed {
            let now = Instant::now();
            let next = state.detached.iter().min_by_key(|(_, since)| **since).map(|(uid, since)| (uid.clone(), *since));
            state = match next {
                None => self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some((_, since)) if since + VETH_REMOVAL_TIME > now => {
                    let waited = self.changed.wait_timeout(state, since + VETH_REMOVAL_TIME - now);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
                Some((uid, _)) => {
                    state.detached.remove(&uid);
                    if let Err(error) = remove_veths(&mut state.netlink, &uid) {
                        tracing::warn!(uid, %error, "a veth stays behind until the next reconcile");
                    }
                    // A removal takes some 20 ms. Other threads can take the lock between two removals.
                    drop(state);
                    self.lock()
                }
            };
        }
    }
}

/// Deletes the kernel's entries for these UDP and SCTP connections, so that new packets follow the present rules.
pub(super) fn delete_connections(is_meant: impl Fn(&conntrack::Connection) -> bool) {
    if let Err(error) = conntrack::delete_entries(is_meant) {
        tracing::warn!(%error, "who has sent by UDP or SCTP before may go on to reach the wrong pod, or nobody");
    }
}

/// The prefix of the names of the pods' veths on the node.
const VETH: &str = "mp";

/// The names that a pod's veth can have, the most likely first. Each has 14 bytes; the kernel allows 15.
pub fn veth_names(uid: &str) -> impl Iterator<Item = String> {
    (0..MAX_VETH_NAMES).map(move |n| {
        let hash = Sha256::new().chain_update(uid).chain_update(n.to_le_bytes()).finalize();
        format!("{VETH}{}", hex::encode(&hash[..6]))
    })
}

/// Whether the veth of a pod can have this name.
pub fn is_veth_name(name: &str) -> bool {
    name.strip_prefix(VETH).is_some_and(|hash| hash.len() == 12 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn remove_veths(netlink: &mut Netlink, uid: &str) -> Result<(), NetError> {
    let alias = format!("{ALIAS}{uid}");
    for name in veth_names(uid) {
        match find_link(netlink, &name)? {
            None => break,
            Some(link) if link.alias == alias => delete_link(netlink, &link)?,
            Some(_) => {}
        }
    }
    Ok(())
}

/// Configures a pod's interfaces: brings `lo` and `eth0` up, and adds the address and the routes. The gateway is the
/// only address that the pod reaches directly. So packets to the other pods of the node pass the node's rules too,
/// which Services and NetworkPolicies need.
fn configure_inside(inside: &mut Netlink, uid: &str, index: u32, ip: Ipv4Addr, cidr: Cidr) -> Result<(), NetError> {
    let anew = NLM_F_CREATE | NLM_F_REPLACE;
    let address = RouteNetlinkMessage::NewAddress(links::address_without_route(index, ip, cidr.prefix));
    let to_gateway = RouteNetlinkMessage::NewRoute(links::route_to_neighbour(cidr.gateway(), index));
    let default_route = RouteNetlinkMessage::NewRoute(links::route(None, cidr.gateway(), RouteProtocol::Static));
    let steps = [
        ("set up lo in pod", (links::set_up(LOOPBACK), 0)),
        ("keep IPv6 from eth0 in pod", (links::set_no_link_local(POD_IFNAME), 0)),
        ("set up eth0 in pod", (links::set_up(index), 0)),
        ("add the address of pod", (address, anew)),
        ("add the route to the gateway of pod", (to_gateway, anew)),
        ("add the default route of pod", (default_route, anew)),
    ];
    let (operations, requests): (Vec<_>, Vec<_>) = steps.into_iter().unzip();
    let results = inside.batch(requests).map_err(|e| netlink_error("talk to the namespace of pod", uid, e))?;
    for (operation, result) in operations.into_iter().zip(results) {
        ignore_missing_ipv6(result).map_err(|e| netlink_error(operation, uid, e))?;
    }
    Ok(())
}

/// Ignores the error of a kernel without IPv6. There is no IPv6 address to prevent then.
fn ignore_missing_ipv6(result: io::Result<()>) -> io::Result<()> {
    ignore_errno(result, Errno::EAFNOSUPPORT)
}

fn ensure_bridge(netlink: &mut Netlink, config: &NetConfig) -> Result<u32, NetError> {
    let name = &config.bridge;
    let gateway = config.pod_cidr.gateway();
    let created = netlink.call(links::create_bridge(name, mac_of(gateway)), NLM_F_CREATE | NLM_F_EXCL);
    ignore_errno(created, Errno::EEXIST).map_err(|e| creation_error("create bridge", "bridge", name, e))?;
    let link = find_link(netlink, name)?.ok_or_else(|| netlink_error("find bridge", name, Errno::ENODEV.into()))?;
    if !link.is_bridge {
        return Err(netlink_error("use as a bridge the link", name, Errno::EEXIST.into()));
    }
    let mut requests = vec![(links::set_up(link.index), 0)];
    // Removes old addresses: the node's pod CIDR may have changed since the bridge was made.
    for message in netlink.dump(links::all_addresses()).map_err(|e| netlink_error("list addresses of", name, e))? {
        let RouteNetlinkMessage::NewAddress(address) = message else { continue };
        let is_ours = address.attributes.contains(&AddressAttribute::Local(IpAddr::V4(gateway)))
            && address.header.prefix_len == config.pod_cidr.prefix;
        if address.header.index == link.index && !is_ours {
            requests.push((RouteNetlinkMessage::DelAddress(address), 0));
        }
    }
    let address = links::address(link.index, gateway, config.pod_cidr.prefix);
    requests.push((RouteNetlinkMessage::NewAddress(address), NLM_F_CREATE | NLM_F_REPLACE));
    for result in netlink.batch(requests).map_err(|e| netlink_error("configure bridge", name, e))? {
        result.map_err(|e| netlink_error("configure bridge", name, e))?;
    }
    Ok(link.index)
}

/// Marks a veth as the pod's by its alias, and keeps the kernel from giving the veth an IPv6 address.
fn mark(netlink: &mut Netlink, name: &str, alias: &str) -> Result<(), NetError> {
    netlink.call(links::set_alias(name, alias), 0).map_err(|e| netlink_error("mark veth", name, e))?;
    let quiet = ignore_missing_ipv6(netlink.call(links::set_no_link_local(name), 0));
    quiet.map_err(|e| netlink_error("keep IPv6 from veth", name, e))
}

fn check_bridge_name(name: &str) -> Result<(), NetError> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let good = (1..=15).contains(&name.len()) && name.bytes().all(plain) && !matches!(name, "." | "..");
    good.then_some(()).ok_or_else(|| NetError::BadBridge(name.to_owned()))
}
