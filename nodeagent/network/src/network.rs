//! Creates the node's bridge, connects pods to it, and maintains the firewall rules of the pod network.
//! `network/others.rs` has the methods that concern the other nodes, and `network/ipv6.rs` those for IPv6.

mod ipv6;
mod others;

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
use tokio::sync::Notify;

use super::cidr::{group_of, mac_of};
use super::encryption::{self, Stage};
use super::ipam::{Ipam, check_uid};
use super::ipv6::rules::BlockedNodes;
use super::ipv6::{PodIpv6, forwarding};
use super::links::{self, Link, VethPair};
use super::netlink::Netlink;
use super::nodes::{NodeRules, OtherNodes};
use super::policies::bridge_filter;
use super::ports::{HostPortPolicy, PortForward, PortForwards, PortMapping};
use super::requests::{
    all_links, creation_error, delete_link, delete_link_named, find_link, ignore_errno, is_errno, netlink_error,
};
use super::route_table::{self, RouteKey};
use super::routes::{self, Tunnel};
use super::table_handle::TableHandle;
use super::{ApiForward, Attachment, Cidr, NetError, Netns, conntrack, firewall, host_firewall, inspect};

/// The name of the interface inside every pod.
const POD_IFNAME: &str = "eth0";
/// Interface index of `lo`, the same in every network namespace.
const LOOPBACK: u32 = 1;
/// The kernel's MTU for a new veth, in bytes.
const DEFAULT_POD_MTU: u32 = 1500;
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
    /// This node's UDP port for WireGuard.
    pub wireguard_port: u16,
    /// The MTU of the network between the nodes in bytes, if it is less than that of the machine's links.
    pub path_mtu: Option<u32>,
    /// How far the cluster has got in enabling WireGuard encryption. `None` keeps the saved stage.
    pub stage: Option<Stage>,
    /// Whether published ports obey the host firewall. They do from the cluster level that 0.1.3 does not support.
    pub screens_clients: bool,
    /// Notified when an encrypted path has changed. The agent then checks [`Network::needs_update`].
    pub paths_changed: Arc<Notify>,
}

impl NetConfig {
    /// The MTU of pod interfaces, in bytes.
    pub(crate) fn pod_mtu(&self) -> u32 {
        self.mtu.unwrap_or(DEFAULT_POD_MTU)
    }

    /// The largest packet that this node sends to another one on a link with this MTU, in bytes.
    pub(crate) fn limit_mtu(&self, link_mtu: u32) -> u32 {
        self.path_mtu.map_or(link_mtu, |path_mtu| path_mtu.min(link_mtu))
    }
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
            wireguard_port: minipod_proto::encryption::DEFAULT_PORT,
            path_mtu: None,
            stage: None,
            screens_clients: false,
            paths_changed: Arc::default(),
        }
    }
}

/// The network settings of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNetwork {
    /// The address at which other pods reach the pod.
    pub ip: Ipv4Addr,
    /// The veth's other end, on the node. Empty for a pod that has only its loopback interface.
    pub host_ifname: String,
}

/// The result of a probe of the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeOutcome {
    /// Whether the set of nodes that need the tunnel, or the MTU of a path, has changed. [`Network::restore_routes`]
    /// changes the routes accordingly.
    pub has_new_paths: bool,
    /// Whether the path to some nodes is still undecided. If so, the next probe should come soon.
    pub is_undecided: bool,
}

/// The pod network of this node. Its methods may be called from any thread and are idempotent. They block: most of them
/// for a few milliseconds, longer if they run `nft` or `iptables`, and [`Network::probe_nodes`] for up to 3 s.
#[derive(Debug)]
pub struct Network {
    shared: Arc<Shared>,
    reaper: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    config: NetConfig,
    bridge_index: u32,
    /// `None` after [`Network::close`]. A thread that needs several locks takes them in the order of the fields.
    others: Mutex<Option<OtherNodes>>,
    ipv6: Mutex<PodIpv6>,
    state: Mutex<State>,
    /// The table into which `load_rules` has last put the rules. Not in `state`, which stays locked while nft runs.
    loaded_table: Mutex<Option<TableHandle>>,
    /// Notified when `State::detached` or `State::closed` changes.
    changed: Condvar,
}

/// One lock guards all pod-related state. Several locks would not help much, because the kernel has a single lock for
/// its links too.
#[derive(Debug)]
struct State {
    netlink: Netlink,
    ipam: Ipam,
    ports: PortForwards,
    cluster: Option<Cidr>,
    api: Option<ApiForward>,
    screens_clients: bool,
    node_rules: NodeRules,
    /// A copy of [`OtherNodes::shadowed`], so that Services need not wait for the other lock.
    shadowed: crate::shadowed::ShadowedNodes,
    /// The range of the cluster IPs, from the last [`Network::set_service_cidr`].
    service_cidr: Option<Cidr>,
    /// The value of the last [`Network::set_cluster_ip_sources`].
    cluster_ip_sources: Option<Vec<Cidr>>,
    /// Detached pods whose veth may still exist, by uid, each with the time of its detach.
    detached: BTreeMap<String, Instant>,
    /// The result of the last attempt to set up forwarding and the firewall rules.
    rules_outcome: Result<(), String>,
    closed: bool,
}

impl Network {
    /// Creates the bridge with its address, turns on forwarding and masquerade, and reads the records of addresses and
    /// ports. If forwarding or masquerade cannot be turned on, [`Network::rules_outcome`] says why. If encryption was
    /// enabled before, it is restored with the saved list of nodes.
    ///
    /// # Errors
    /// When the bridge cannot be created or the records cannot be read.
    pub fn open(config: NetConfig) -> Result<Self, NetError> {
        check_bridge_name(&config.bridge)?;
        let mut netlink = Netlink::open().map_err(|e| netlink_error("open a netlink socket for", &config.bridge, e))?;
        let bridge_index = ensure_bridge(&mut netlink, &config)?;
        let ipam = Ipam::open(&config.data_dir, config.pod_cidr)?;
        let ports = PortForwards::open(&config.data_dir)?;
        forwarding::ignore_advertisements(&config.bridge);
        let others = OtherNodes::open(&config)?;
        let ipv6 = Mutex::new(PodIpv6::open(&config, BlockedNodes::of(&others.view)));
        let others = Mutex::new(Some(others));
        let state = Mutex::new(State {
            netlink,
            ipam,
            ports,
            cluster: config.cluster_cidr,
            api: config.api,
            screens_clients: config.screens_clients,
            node_rules: NodeRules::default(),
            shadowed: BTreeMap::new(),
            service_cidr: None,
            cluster_ip_sources: None,
            detached: BTreeMap::new(),
            rules_outcome: Ok(()),
            closed: false,
        });
        let shared = Arc::new(Shared {
            config,
            bridge_index,
            others,
            ipv6,
            state,
            loaded_table: Mutex::new(None),
            changed: Condvar::new(),
        });
        let applied = match shared.update_others(|_| {}) {
            // The next update reports the unreachable nodes.
            Ok(()) | Err(NetError::Unreachable { .. }) => Ok(()),
            Err(NetError::Rules(error)) => Err(error),
            Err(error) => return Err(error),
        };
        let outcome = shared.prepare_machine().and(applied).map_err(|error| error.to_string());
        shared.lock().rules_outcome = outcome;

        let reaper = thread::Builder::new().name("veth-reaper".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || shared.reap()
        });
        let reaper = reaper.map_err(|e| netlink_error("start the reaper of", &shared.config.bridge, e))?;
        Ok(Self { shared, reaper: Some(reaper) })
    }

    /// Gives the pod an address before [`Network::attach`]. Never allocates an address in `avoided`.
    ///
    /// # Errors
    /// [`NetError::Exhausted`] when no address is free, or when the IPAM directory cannot be written.
    pub fn reserve(&self, uid: &str, avoided: &BTreeSet<Ipv4Addr>) -> Result<Ipv4Addr, NetError> {
        self.shared.lock().ipam.reserve_except(uid, avoided)
    }

    /// Gives the pod an address, connects its network namespace to the bridge, and forwards its `hostPort`s. The same
    /// uid gets the same address until [`Network::detach`].
    ///
    /// # Errors
    /// [`NetError::Exhausted`] when no address is free, or an error from netlink or nft. The address stays reserved
    /// then.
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

        // The bridge gets a carrier with its first pod, and drops its own packets until the kernel has processed that,
        // up to a second later. From Linux 6.8 on, reading a link processes its pending change at once.
        for name in [&host_ifname, &self.shared.config.bridge] {
            find_link(&mut self.shared.lock().netlink, name)?;
        }

        let forwards = mappings.iter().map(|mapping| PortForward { mapping: *mapping, pod_ip: ip }).collect();
        self.shared.set_forwards(uid, forwards)?;
        Ok(PodNetwork { ip, host_ifname })
    }

    /// Like [`Network::attach`], but connects the pod to nothing. Its loopback interface gets the address.
    ///
    /// # Errors
    /// [`NetError::Exhausted`] when no address is free, or an error from netlink.
    pub fn attach_loopback(&self, uid: &str, netns: &Netns) -> Result<PodNetwork, NetError> {
        check_uid(uid)?;
        let mut inside =
            Netlink::open_in(netns).map_err(|e| netlink_error("enter the network namespace of pod", uid, e))?;
        let ip = self.shared.lock().ipam.reserve(uid)?;

        let address = RouteNetlinkMessage::NewAddress(links::host_address(LOOPBACK, ip));
        for (request, flags) in [(links::set_up(LOOPBACK), 0), (address, NLM_F_CREATE | NLM_F_REPLACE)] {
            inside.call(request, flags).map_err(|e| netlink_error("set up lo in pod", uid, e))?;
        }

        Ok(PodNetwork { ip, host_ifname: String::new() })
    }

    /// Changes the `hostPort`s of a pod that is attached. If they stay the same, open connections are not touched.
    ///
    /// # Errors
    /// An error from nft.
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

    /// The UDP ports of the tunnel and of WireGuard, and the ports of the node that are forwarded to pods. In an
    /// unencrypted cluster, a Service may have WireGuard's port.
    pub(super) fn own_ports(&self) -> (Vec<u16>, Vec<PortForward>) {
        let config = &self.shared.config;
        let state = self.shared.lock();
        let wireguard_port = state.node_rules.encryption.as_ref().map(|_| config.wireguard_port);
        (wireguard_port.into_iter().chain([config.tunnel_port]).collect(), state.ports.all())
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
    /// When the records of addresses and ports cannot be written, or an error from nft.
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
    /// When the IPAM directory or the links cannot be read.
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
                // The veth belongs to a live pod. The agent was killed after it created the veth and before it set the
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
    /// When the links or the IPAM directory cannot be read.
    pub fn attachments(&self) -> Result<BTreeMap<String, Attachment>, NetError> {
        let config = &self.shared.config;
        let mut netlink = Netlink::open().map_err(|e| netlink_error("open a netlink socket for", &config.bridge, e))?;
        let mut all: BTreeMap<String, Attachment> = BTreeMap::new();
        for link in self.shared.veths(&mut netlink)? {
            // A veth without an alias belongs to no known pod, so its name is used instead of the uid.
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
        let responses = Netlink::open_in(netns)?.dump(links::all_addresses())?;
        let all = responses.iter().filter_map(links::own_address).map(|(ip, _)| ip);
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
    /// An error from nft.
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
    /// An error from nft. [`Network::repair`] tries again.
    pub fn set_api(&self, api: Option<ApiForward>) -> Result<(), NetError> {
        let mut state = self.shared.lock();
        let before = std::mem::replace(&mut state.api, api);
        if before == api {
            return Ok(());
        }

        firewall::apply(&self.shared.config, &state.rules()).map_err(NetError::Rules)?;
        // iptables waits while another process changes the rules, so it runs without the lock.
        drop(state);
        if let Some(api) = api.filter(|api| before.is_none_or(|before| before.service != api.service)) {
            let rule = host_firewall::for_api(&self.shared.config.bridge, api.service);
            host_firewall::add(&[rule]).map_err(NetError::Rules)?;
        }
        Ok(())
    }

    /// See [`NetConfig::screens_clients`].
    #[must_use]
    pub fn screens_clients(&self) -> bool {
        self.shared.lock().screens_clients
    }

    /// Changes [`NetConfig::screens_clients`]. Open connections stay. Services follow with their next update.
    ///
    /// # Errors
    /// An error from netlink or nft. [`Network::repair`] tries again.
    pub fn set_screening(&self, screens_clients: bool) -> Result<(), NetError> {
        if std::mem::replace(&mut self.shared.lock().screens_clients, screens_clients) == screens_clients {
            return Ok(());
        }

        let prepared = self.shared.prepare_machine();
        firewall::apply(&self.shared.config, &self.shared.lock().rules()).and(prepared).map_err(NetError::Rules)
    }

    /// Sets which `hostPort`s outside clients reach. Open connections stay.
    pub(super) fn set_host_port_policy(&self, policy: HostPortPolicy) -> Result<(), NetError> {
        let mut state = self.shared.lock();
        let before = state.ports.policy;
        if !state.ports.set_policy(policy) {
            return Ok(());
        }

        // The next call must try again.
        let applied = firewall::apply(&self.shared.config, &state.rules());
        applied.map_err(NetError::Ports).inspect_err(|_| state.ports.policy = before)
    }

    /// Whether [`Network::open`] or the last [`Network::repair`] has set up forwarding and the firewall rules.
    ///
    /// # Errors
    /// A message that names the missing binary or the failed step.
    pub fn rules_outcome(&self) -> Result<(), String> {
        self.shared.lock().rules_outcome.clone()
    }

    /// Whether another process has deleted, emptied, disabled or replaced the firewall rules. This costs two requests
    /// to the kernel, and does not wait for nft.
    #[must_use]
    pub fn has_lost_rules(&self) -> bool {
        match firewall::find_table(&self.shared.config.bridge) {
            Ok(None) => true,
            Ok(found) => found != *self.shared.loaded_table(),
            // No connection may be dropped without cause.
            Err(_) => false,
        }
    }

    /// Restores forwarding, firewall rules and routes, which other processes may have changed.
    ///
    /// # Errors
    /// As [`Network::set_nodes`].
    pub fn repair(&self) -> Result<(), NetError> {
        // The next two calls run without the lock, because iptables waits while another process changes the rules.
        let prepared = self.shared.prepare_machine();
        let were_lost = self.has_lost_rules();
        let repaired = self.shared.update_others(OtherNodes::invalidate_rules);
        self.shared.ipv6().repair();
        let mut state = self.shared.lock();
        state.rules_outcome = match (&prepared, &repaired) {
            (Err(error), _) | (_, Err(NetError::Rules(error))) => Err(error.to_string()),
            _ => Ok(()),
        };

        if were_lost {
            // Connections that began while their rule was missing have no address translation. The kernel does not add
            // it later, so the agent deletes the conntrack entries for these connections.
            let ports: Vec<(u8, u16)> = state.ports.all().iter().filter_map(PortForward::conntrack_key).collect();
            let pods = self.shared.config.pod_cidr;
            delete_connections(|opened| pods.contains(opened.from) || ports.contains(&(opened.protocol, opened.port)));
        }

        repaired
    }
}

/// Removes the firewall rules, the routes, the tunnel, the WireGuard device and the bridge of a stopped agent. The
/// links of its pods go away with the pods' namespaces.
///
/// # Errors
/// An error from netlink.
pub fn remove_from_machine(bridge: &str) -> Result<(), NetError> {
    check_bridge_name(bridge)?;
    firewall::disable(bridge);
    bridge_filter::remove(bridge);
    if let Err(error) = crate::ipv6::remove_from_machine(bridge) {
        tracing::warn!(%error, "the machine keeps its settings for the pods' IPv6");
    }

    let netlink = &mut Netlink::open().map_err(|error| netlink_error("open", "netlink", error))?;
    route_table::remove(netlink, RouteKey::is_of_pods)?;
    encryption::setup::remove_from_kernel(netlink, bridge)?;
    delete_link_named(netlink, &routes::tunnel_name(bridge))?;
    delete_link_named(netlink, bridge)
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(reaper) = self.reaper.take() {
            // An error would mean that the thread has panicked. Outside of tests a panic aborts the whole process.
            let _ = reaper.join();
        }
    }
}

impl State {
    fn rules(&self) -> firewall::RuleInputs {
        firewall::RuleInputs {
            cluster: self.cluster,
            forwards: self.ports.all(),
            nodes: self.node_rules.clone(),
            api: self.api,
            screens_clients: self.screens_clients,
            policy: self.ports.policy,
        }
    }
}

impl Shared {
    fn loaded_table(&self) -> MutexGuard<'_, Option<TableHandle>> {
        self.loaded_table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates exactly these port forwards for the pod. It holds the lock while `nft` runs, so that older rules never
    /// replace newer ones. Other threads seldom have to wait for that, because few pods have a `hostPort`.
    fn set_forwards(&self, uid: &str, forwards: Vec<PortForward>) -> Result<(), NetError> {
        let mut state = self.lock();
        let none = forwards.is_empty();
        let ports: Vec<(u8, u16)> =
            state.ports.of(uid).iter().chain(&forwards).filter_map(PortForward::conntrack_key).collect();
        if !state.ports.set(uid, forwards)? && none {
            return Ok(());
        }

        // The rules are created again even if the ports are recorded already: an earlier call may have recorded them
        // and then failed to install the rules.
        firewall::apply(&self.config, &state.rules()).map_err(NetError::Ports)?;
        if !ports.is_empty() {
            delete_connections(|opened| ports.contains(&(opened.protocol, opened.port)));
        }

        Ok(())
    }

    fn prepare_machine(&self) -> io::Result<()> {
        let has_encryption = self.lock().node_rules.encryption.is_some();
        let api = self.lock().api;
        let screens_clients = self.lock().screens_clients;
        firewall::prepare_machine(&self.config, has_encryption, api, screens_clients)
    }

    /// Connects the pod to the bridge with a veth pair. Returns the name of the node's end, and the interface index of
    /// the pod's end. Reuses an existing pair if it is complete and belongs to the pod's current sandbox.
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

    /// Creates a veth and sets its alias. If there is a link with this name already, returns that link instead.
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
            host_group: group_of(ip),
            bridge_index: self.bridge_index,
            pod_name: POD_IFNAME,
            pod_mac: mac_of(ip),
            mtu: self.config.mtu,
        };

        let create_pair = |host: &mut Netlink| host.call(links::create_pair(&pair, netns), NLM_F_CREATE | NLM_F_EXCL);
        let mut created = create_pair(host);
        if created.as_ref().is_err_and(|error| is_errno(error, Errno::EEXIST)) {
            if let Some(link) = find_link(host, name)? {
                return Ok(Some(link));
            }
            // The kernel may have just removed the veth of an earlier sandbox.
            created = create_pair(host);
        }

        match created {
            Ok(()) => mark(host, name, alias).map(|()| None),
            // The node has no such link. So the name that exists already is eth0 inside the pod.
            Err(error) if is_errno(&error, Errno::EEXIST) => Err(netlink_error("create eth0 for", name, error)),
            Err(error) => Err(creation_error("create veth", "veth", name, error)),
        }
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

/// Deletes the conntrack entries for these UDP and SCTP connections, so that new packets follow the current rules.
pub(super) fn delete_connections(is_selected: impl Fn(&conntrack::Connection) -> bool) {
    if let Err(error) = conntrack::delete_entries(is_selected) {
        tracing::warn!(%error, "who has sent by UDP or SCTP before may go on to reach the wrong pod, or nobody");
    }
}

/// The name prefix of host-side veths.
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
    let create_or_replace = NLM_F_CREATE | NLM_F_REPLACE;
    let address = RouteNetlinkMessage::NewAddress(links::address_without_route(index, ip, cidr.prefix));
    let to_gateway = RouteNetlinkMessage::NewRoute(links::route_to_neighbour(cidr.gateway(), index));
    let default_route = RouteNetlinkMessage::NewRoute(links::route(None, cidr.gateway(), RouteProtocol::Static));
    let steps = [
        ("set up lo in pod", (links::set_up(LOOPBACK), 0)),
        ("keep IPv6 from eth0 in pod", (links::set_no_link_local(POD_IFNAME), 0)),
        ("set up eth0 in pod", (links::set_up(index), 0)),
        ("add the address of pod", (address, create_or_replace)),
        ("add the route to the gateway of pod", (to_gateway, create_or_replace)),
        ("add the default route of pod", (default_route, create_or_replace)),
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
    // Removes old addresses: the node's pod CIDR may have changed since the bridge was created.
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
