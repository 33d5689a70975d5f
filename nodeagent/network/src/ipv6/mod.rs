//! Gives pods outgoing IPv6 connections: a private address each, a default route, and masquerading on the node.
//!
//! The cluster's setting decides only about new pods. A pod keeps its address until it is deleted, and the node undoes
//! its changes to the machine when the last such pod is gone.
//!
//! | file | what it does |
//! |---|---|
//! | `addresses.rs` | decides whether new pods get an address, and from which range |
//! | `rules.rs` | generates the nftables rules, including those for NetworkPolicies and the encryption boundary |
//! | `routing.rs` | maintains routes, routing rules and neighbour entries |
//! | `forwarding.rs` | turns on forwarding, and keeps router advertisements working |
//! | `ip6tables.rs` | opens the machine's own `FORWARD` chain |

pub(crate) mod addresses;
pub(crate) mod forwarding;
mod ip6tables;
mod routing;
pub(crate) mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use minipod_component_base::ip;
use minipod_component_base::report::chain;
use minipod_fs::replace::Fsync;
use minipod_proto::ipv6_egress::Ipv6Egress;
use minipod_scrub::protected::ProtectedFile;
use netlink_packet_core::NLM_F_ACK;
use nix::errno::Errno;
use serde::{Deserialize, Serialize};

use self::addresses::{PodRange, Uplinks, embedded_ipv4};
use self::routing::RoutingMode;
use self::rules::{BlockedNodes, RuleInputs};
use crate::links::Link;
use crate::netlink::Netlink;
use crate::nftables::{NFT_MSG_GETTABLE, NFTA_TABLE_NAME};
use crate::policies::Ipv6Policies;
use crate::requests::{all_links, find_link, is_errno, netlink_error};
use crate::{Cidr, NetConfig, NetError, Netns, conntrack, firewall, nfnetlink};

/// The file in the agent's data directory with the [`SavedState`].
const STATE_FILE: &str = "ipv6.json";
/// A machine counts as IPv6-only when it has had no IPv4 default route for this long. A new DHCP lease takes less.
const IPV4_OUTAGE: Duration = Duration::from_secs(60);
/// The smallest MTU of a link with IPv6, in bytes (RFC 8200).
const MIN_MTU: u32 = 1280;

/// The state of outgoing IPv6 connections, for the node's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ipv6Report {
    /// Whether new pods can open IPv6 connections.
    pub has_egress: bool,
    /// Why they cannot, although the cluster's setting asks for it.
    pub problem: Option<String>,
}

/// What must survive a restart of the agent, and a boot.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SavedState {
    /// After a boot, a router advertisement often arrives before the DHCP lease.
    has_ipv4: bool,
    pods: BTreeMap<String, Ipv6Addr>,
}

/// The IPv6 side of a node's pod network.
#[derive(Debug)]
pub(crate) struct PodIpv6 {
    bridge: String,
    pod_cidr: Cidr,
    pod_mtu: u32,
    file: ProtectedFile,
    /// `None` while new pods get no address.
    range: Option<PodRange>,
    /// When the machine last had an IPv4 default route. `None` after [`IPV4_OUTAGE`]. The time without an agent does not
    /// count.
    had_ipv4: Option<Instant>,
    /// By uid.
    pods: BTreeMap<String, Ipv6Addr>,
    nodes: BlockedNodes,
    /// `None` until they are known.
    policies: Option<Ipv6Policies>,
    /// The nft commands whose result the kernel has. Empty if that is unknown.
    loaded: String,
    /// Whether the machine is known to have nothing that [`remove_from_machine`] would remove.
    is_clean: bool,
    problem: Option<String>,
}

impl PodIpv6 {
    /// Reads which pods have an address. What an earlier run has set up keeps working until the next change.
    pub(crate) fn open(config: &NetConfig, nodes: BlockedNodes) -> Self {
        let file = ProtectedFile::new(config.data_dir.join(STATE_FILE))
            .with_fsync(Fsync::Nothing)
            .validated_by(|bytes| serde_json::from_slice::<SavedState>(bytes).is_ok())
            .editable();
        let saved = file.read().ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let saved: SavedState = saved.unwrap_or_default();

        Self {
            bridge: config.bridge.clone(),
            pod_cidr: config.pod_cidr,
            pod_mtu: config.pod_mtu(),
            file,
            range: None,
            had_ipv4: saved.has_ipv4.then(Instant::now),
            pods: saved.pods,
            nodes,
            policies: None,
            loaded: String::new(),
            is_clean: false,
            problem: None,
        }
    }

    /// Applies the cluster's setting to the machine's current routes, and restores what other software has changed.
    pub(crate) fn follow(&mut self, setting: Ipv6Egress) -> Ipv6Report {
        let defaults = ip::default_addresses();
        self.record_ipv4(defaults.iter().any(IpAddr::is_ipv4), Instant::now());
        let uplinks = Uplinks { has_ipv4: self.had_ipv4.is_some(), has_ipv6: defaults.iter().any(IpAddr::is_ipv6) };

        self.range = addresses::range_for_new_pods(setting, uplinks);
        if self.range.is_some() && self.pod_mtu < MIN_MTU {
            self.range = None;
            let problem = format!("the pods' MTU is {} bytes, and IPv6 needs at least {MIN_MTU}", self.pod_mtu);
            return Ipv6Report { has_egress: false, problem: Some(problem) };
        }

        if self.is_needed() {
            self.reconcile();
        } else if !self.is_clean {
            self.clean_up();
        }

        match self.range {
            Some(_) => Ipv6Report { has_egress: self.problem.is_none(), problem: self.problem.clone() },
            None => Ipv6Report::default(),
        }
    }

    fn record_ipv4(&mut self, has_route: bool, now: Instant) {
        let before = self.had_ipv4;
        self.had_ipv4 = if has_route { Some(now) } else { before.filter(|time| now - *time < IPV4_OUTAGE) };
        if self.had_ipv4.is_some() != before.is_some() {
            self.save();
        }
    }

    pub(crate) fn set_blocked_nodes(&mut self, nodes: BlockedNodes) {
        if self.nodes != nodes {
            self.nodes = nodes;
            self.reconcile();
        }
    }

    pub(crate) fn set_policies(&mut self, policies: &Ipv6Policies) {
        if self.policies.as_ref() != Some(policies) {
            self.policies = Some(policies.clone());
            self.reconcile();
        }
    }

    /// Loads all rules again, because other software may have changed them.
    pub(crate) fn repair(&mut self) {
        self.loaded.clear();
        self.reconcile();
    }

    /// Forgets the pods that have released their IPv4 address. The next change removes their rules.
    pub(crate) fn retain_pods(&mut self, address_of: impl Fn(&str) -> Option<Ipv4Addr>) {
        let count = self.pods.len();
        self.pods.retain(|uid, address| address_of(uid) == Some(embedded_ipv4(*address)));
        if self.pods.len() != count {
            self.save();
        }
    }

    /// Whether any pod has an address, or a new one would get one.
    pub(crate) fn is_needed(&self) -> bool {
        self.range.is_some() || !self.pods.is_empty()
    }

    /// Gives a pod its address, if it had one before or new pods get one. `interface` is the pod's end of its veth.
    pub(crate) fn add_pod(
        &mut self,
        uid: &str,
        ipv4: Ipv4Addr,
        netns: &Netns,
        interface: &str,
    ) -> Result<Option<Ipv6Addr>, NetError> {
        let address = match (self.pods.get(uid).copied(), self.range) {
            (Some(address), _) => address,
            (None, Some(range)) if self.problem.is_none() => self.register(uid, range.address_of(ipv4)),
            (None, _) => return Ok(None),
        };
        self.reconcile();

        let failed = |error| netlink_error("add the IPv6 address of pod", uid, error);
        let bridge = existing_link(&mut Netlink::open().map_err(failed)?, &self.bridge)?;
        let mut inside = Netlink::open_in(netns).map_err(failed)?;
        let interface = existing_link(&mut inside, interface)?;
        match routing::configure_pod(&mut inside, interface.index, address, &bridge) {
            Ok(()) => Ok(Some(address)),
            // The pod's namespace has the sysctl `disable_ipv6`.
            Err(error) if is_errno(&error, Errno::EACCES) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    fn register(&mut self, uid: &str, address: Ipv6Addr) -> Ipv6Addr {
        if let Err(error) = conntrack::delete_ipv6_entries_of(address) {
            tracing::warn!(%error, "a new pod may inherit IPv6 connections of the former pod with its address");
        }

        self.pods.insert(uid.to_owned(), address);
        self.save();
        address
    }

    fn save(&self) {
        let state = SavedState { has_ipv4: self.had_ipv4.is_some(), pods: self.pods.clone() };
        let saved = serde_json::to_vec(&state).map_err(io::Error::from).and_then(|bytes| self.file.write(&bytes));
        if let Err(error) = saved {
            tracing::warn!(file = %self.file.path().display(), %error, "the state of the pods' IPv6 is not kept for the next start");
        }
    }

    fn clean_up(&mut self) {
        self.loaded.clear();
        self.problem = None;
        match remove_from_machine(&self.bridge) {
            Ok(()) => self.is_clean = true,
            Err(error) => tracing::warn!(error = chain(&error), "the machine keeps its settings for the pods' IPv6"),
        }
    }

    /// Makes the kernel match the state, and records the outcome.
    fn reconcile(&mut self) {
        if !self.is_needed() {
            return;
        }

        self.is_clean = false;
        let problem = self.apply().err().map(|error| chain(&error));
        if let Some(error) = &problem
            && problem != self.problem
        {
            tracing::warn!(error, "pods cannot open IPv6 connections");
        }
        self.problem = problem;
    }

    /// Forwarding comes last, so that it is never on without the rules that restrict it.
    fn apply(&mut self) -> Result<(), NetError> {
        let name = self.bridge.clone();
        let netlink = &mut Netlink::open().map_err(|error| netlink_error("open a netlink socket for", &name, error))?;
        let bridge = existing_link(netlink, &name)?;
        let bridges: Vec<u32> =
            all_links(netlink)?.iter().filter(|link| link.is_bridge).map(|link| link.index).collect();
        let pods: BTreeSet<Ipv6Addr> = self.pods.values().copied().collect();
        let owns_forwarding = forwarding::is_only_for_pods(routing::claims_forwarding(netlink, &name));

        let commands = rules::commands(&RuleInputs {
            bridge: &name,
            pod_cidr: self.pod_cidr,
            pods: &pods,
            nodes: &self.nodes,
            policies: self.policies.as_ref(),
            owns_forwarding,
            bridges: &bridges,
        });
        let needs_full_setup = self.loaded.is_empty() || self.problem.is_some() || !has_tables(&name);
        let loaded = if needs_full_setup || commands != self.loaded { self.load(commands) } else { Ok(()) };

        let prepared = forwarding::prepare_bridge(&name);
        let mode = RoutingMode { is_firewall_stale: loaded.is_err(), owns_forwarding };
        let routed = routing::apply(netlink, &bridge, &pods, mode);
        loaded.map_err(NetError::Rules)?;
        prepared.map_err(|error| netlink_error("enable IPv6 on", &name, error))?;
        routed?;

        forwarding::enable().map_err(|error| netlink_error("turn on IPv6 forwarding for", &name, error))?;
        if needs_full_setup {
            ip6tables::open(&name).map_err(|error| netlink_error("add ip6tables rules for", &name, error))?;
        }
        Ok(())
    }

    fn load(&mut self, commands: String) -> io::Result<()> {
        self.loaded.clear();

        // A chain of another minipod version may have a different hook, which only a new table can change.
        firewall::nft(&commands).or_else(|_| firewall::nft(&(rules::removal(&self.bridge) + &commands)))?;
        self.loaded = commands;
        Ok(())
    }
}

/// Undoes all changes to the machine. Without any, it costs a few netlink requests and runs no program.
pub(crate) fn remove_from_machine(bridge: &str) -> Result<(), NetError> {
    let netlink = &mut Netlink::open().map_err(|error| netlink_error("open a netlink socket for", bridge, error))?;
    if forwarding::is_only_for_pods(routing::claims_forwarding(netlink, bridge)) {
        forwarding::disable().map_err(|error| netlink_error("turn off IPv6 forwarding for", bridge, error))?;
    }

    let has_routing = routing::has_rules(netlink, bridge);
    if has_routing || has_tables(bridge) {
        ip6tables::close(bridge).map_err(|error| netlink_error("remove the ip6tables rules for", bridge, error))?;
        firewall::nft(&rules::removal(bridge)).map_err(NetError::Rules)?;
    }
    if has_routing {
        let link = find_link(netlink, bridge)?;
        routing::remove(netlink, bridge, link.as_ref())?;
    }
    Ok(())
}

fn has_tables(bridge: &str) -> bool {
    let name = nfnetlink::text(NFTA_TABLE_NAME, &rules::table_name(bridge));
    [nfnetlink::AF_INET6, nfnetlink::AF_BRIDGE].into_iter().all(|family| {
        nfnetlink::request(&nfnetlink::message_for_family(family, NFT_MSG_GETTABLE, NLM_F_ACK, &name)).is_ok()
    })
}

fn existing_link(netlink: &mut Netlink, name: &str) -> Result<Link, NetError> {
    find_link(netlink, name)?.ok_or_else(|| netlink_error("find link", name, Errno::ENODEV.into()))
}
