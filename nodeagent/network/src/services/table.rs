//! Generates the nft commands that create or update the nftables table for Services. A *frontend* is an address and
//! port of a Service, and a *backend* is one of its endpoints.
//!
//! The first packet of a connection costs two lookups, however many Services there are. The map `*_chains` leads from
//! its frontend to the chain for the frontend's number of backends. That chain picks a random index, and a map
//! `*_backends_*` leads from the frontend and this index to the backend. So a Service update changes only map elements.
//! A frontend that accepts only some clients, or is in a planned gap, has [`Gate`]s between the two lookups. With
//! session affinity, an [`AffinityChain`] comes before the second lookup, and usually picks the backend instead.
//!
//! A cluster IP that forwards all ports is one more frontend, whose key is only the address.
//!
//! The key of the second map contains the random index. nft 1.0.2 refuses such a key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::affinity::{AffinityChain, AffinityParts, digest_name};
use super::frontends::{Delta, Frontend, Frontends};
use super::resets::{RESET_MARK, RESET_MASK};
use super::targets::{Gap, Target};
use super::{NetworkLayout, loopback, removal};
use crate::encryption::boundary::{OUTSIDER_MARK, OUTSIDER_PRIORITY};
use crate::sleep::queue_rule::CHAIN;
use crate::table_handle::{self, TableHandle};
use crate::{Cidr, firewall, screening};

/// The packet mark bit for "goes to a backend", set from backend selection until the packet leaves. kube-proxy uses the
/// same bit, so other software avoids it.
pub(super) const MARK: u32 = 0x4000;
/// The number of chains in a [`Group`].
const GROUP_CHAINS: usize = 16;

/// The frontends that have keys of one type, and therefore share maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Family {
    /// A port at every address of the node.
    Node,
    /// A port at one address.
    Address,
    /// Every port and protocol at one address.
    AllPorts,
}

impl Family {
    fn of(frontend: &Frontend) -> Family {
        match frontend.address {
            None => Family::Node,
            Some(_) if frontend.is_all_ports() => Family::AllPorts,
            Some(_) => Family::Address,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Family::Node => "node",
            Family::Address => "address",
            Family::AllPorts => "all_ports",
        }
    }

    /// The packet fields that identify a frontend.
    fn key(self) -> &'static str {
        match self {
            Family::Node => "meta l4proto . th dport",
            Family::Address => "ip daddr . meta l4proto . th dport",
            Family::AllPorts => "ip daddr",
        }
    }
}

/// The chains for a range of backend counts, with their own backend map. A group is added when a frontend needs it. It
/// has its own map because nft 1.0.6 cannot add a rule that uses an existing map of this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    family: Family,
    is_sticky: bool,
    /// The largest number of backends, a multiple of [`GROUP_CHAINS`].
    max_backends: usize,
}

impl Group {
    fn of(frontend: &Frontend, target: &Target) -> Group {
        let max_backends = target.backends.len().next_multiple_of(GROUP_CHAINS);
        Group { family: Family::of(frontend), is_sticky: target.affinity.is_some(), max_backends }
    }

    fn chain(self, backends: usize) -> String {
        format!("{}_{}_{backends}", self.family.name(), if self.is_sticky { "sticky" } else { "random" })
    }

    fn map(self) -> String {
        format!("{}_backends", self.chain(self.max_backends))
    }

    /// The commands that add the map and the chains to the table.
    ///
    /// A change between a packet's two lookups can remove the index that was picked for the packet. The chain then
    /// drops the packet, and the client retransmits it. Otherwise it would be refused, as if the Service had no
    /// backend.
    fn commands(self, table: &str) -> String {
        let key = self.family.key();
        let map = self.map();
        let has_ports = self.family != Family::AllPorts;
        let backend = if has_ports { "ip daddr . th dport" } else { "ip daddr" };
        let protocols = if has_ports { "meta l4proto { tcp, udp, sctp } " } else { "" };
        let mut text =
            format!("table ip {table} {{\n    map {map} {{ typeof {key} . numgen random mod 1 : {backend}; }}\n");

        for count in self.max_backends - GROUP_CHAINS + 1..=self.max_backends {
            let number = match self.is_sticky {
                true => format!("jhash ip saddr mod {count} seed 1"),
                false => format!("numgen random mod {count}"),
            };
            let _ = writeln!(
                text,
                "    chain {} {{\n        meta mark set meta mark | {MARK} {protocols}\
                 dnat ip to {key} . {number} map @{map}\n        drop\n    }}",
                self.chain(count)
            );
        }

        text + "}\n"
    }
}

/// A chain that a frontend's packets pass before the one that chooses a backend. The frontend lookup jumps to it. So no
/// packet reaches a backend unfiltered during an update, and no blocked client wakes a workload that is scaled to zero.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Gate {
    action: GateAction,
    next: String,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GateAction {
    /// Drops the packets from outside the source ranges, and may leave the others to the host firewall.
    Admit { clients: Option<Arc<[Cidr]>>, is_screened: bool },
    /// Prepares a connection to 127.0.0.1 for leaving the machine, see [`loopback`].
    LeaveLoopback,
    /// Queues new TCP connections. The other packets go to the backends, or are refused if there are none.
    Wait { gap: Gap, has_backends: bool },
}

impl Gate {
    /// The gates of a frontend, beginning with the last one that a packet passes.
    fn all(frontend: &Frontend, target: &Target) -> Vec<Gate> {
        let wait = target.gap.clone().map(|gap| GateAction::Wait { gap, has_backends: !target.backends.is_empty() });
        let entry = match target {
            _ if frontend.is_loopback() => Some(GateAction::LeaveLoopback),
            Target { clients: None, is_screened: false, .. } => None,
            Target { clients, is_screened, .. } => {
                Some(GateAction::Admit { clients: clients.clone(), is_screened: *is_screened })
            }
        };

        let mut gates: Vec<Gate> = Vec::new();
        for action in wait.into_iter().chain(entry) {
            let next = gates.last().map_or_else(|| choosing_chain(frontend, target), Gate::chain);
            gates.push(Gate { action, next });
        }
        gates
    }

    fn rules(&self, layout: &NetworkLayout) -> String {
        match &self.action {
            GateAction::Admit { clients, is_screened } => {
                let screen = if *is_screened { format!("jump {}; ", screening::CHAIN) } else { String::new() };
                match clients.as_ref().map(|clients| firewall::set_of(clients.iter())) {
                    None => format!("{screen}goto {}", self.next),
                    Some(Some(ranges)) => format!("ip saddr != {ranges} drop; {screen}goto {}", self.next),
                    Some(None) => "drop".to_owned(),
                }
            }
            GateAction::LeaveLoopback => loopback::first_packet(layout.pods.gateway(), &self.next),
            GateAction::Wait { gap, has_backends } => {
                let wait = match firewall::set_of(gap.exempt_clients.iter()) {
                    Some(exempt) => format!("ip saddr != {exempt} jump asleep"),
                    None => "jump asleep".to_owned(),
                };
                if *has_backends { format!("{wait}; goto {}", self.next) } else { wait }
            }
        }
    }

    /// The name is a digest, so a gate never changes, and frontends with equal gates share one.
    fn chain(&self) -> String {
        let action = match &self.action {
            GateAction::Admit { clients, is_screened } => format!("{clients:?} {is_screened}"),
            GateAction::LeaveLoopback => "loopback".to_owned(),
            GateAction::Wait { gap, .. } => format!("wait {:?}", gap.exempt_clients),
        };
        digest_name("gate", &(action + &self.next))
    }
}

/// The chain that chooses a backend, or that queues the connection while there is no backend.
fn choosing_chain(frontend: &Frontend, target: &Target) -> String {
    match target.backends.len() {
        0 => "asleep".to_owned(),
        count => {
            affinity_chain(frontend, target).map_or_else(|| Group::of(frontend, target).chain(count), |it| it.name)
        }
    }
}

fn affinity_chain(frontend: &Frontend, target: &Target) -> Option<AffinityChain> {
    target.affinity.as_ref()?;
    AffinityChain::of(frontend, target, MARK, &Group::of(frontend, target).chain(target.backends.len()))
}

fn affinity_chains(frontends: &Frontends) -> impl Iterator<Item = AffinityChain> {
    frontends.targets.iter().filter_map(|(frontend, target)| affinity_chain(frontend, target))
}

/// The kernel's table.
#[derive(Debug)]
pub(super) struct Table {
    layout: NetworkLayout,
    /// A node without Services has no table.
    exists: bool,
    groups: BTreeSet<Group>,
    /// Each gate with the number of its frontends.
    gates: BTreeMap<Gate, usize>,
    affinity: AffinityParts,
    /// Whether the table has the [`loopback`] chains. They stay for the connections that outlast their frontend.
    has_loopback: bool,
    /// The backends that are pods of this node, each with its reference count.
    own_backends: BTreeMap<Ipv4Addr, usize>,
    /// Whether the last commands replace the kernel's table instead of updating it.
    is_replaced: bool,
    /// The kernel's number for the table, from the time of its creation.
    handle: Option<TableHandle>,
    /// Whether the agent has tried to add the rule that sends packets to its NFQUEUE.
    pub has_queue: bool,
}

/// The elements that are added to and deleted from each map and set.
#[derive(Default)]
struct Edits(BTreeMap<(bool, String), Vec<String>>);

impl Edits {
    fn add(&mut self, set: &str, element: String) {
        self.0.entry((true, set.to_owned())).or_default().push(element);
    }

    fn delete(&mut self, set: &str, key: String) {
        self.0.entry((false, set.to_owned())).or_default().push(key);
    }

    fn change_set<T: Ord>(&mut self, set: &str, old: &BTreeSet<T>, new: &BTreeSet<T>, key: impl Fn(&T) -> String) {
        for removed in old.difference(new) {
            self.delete(set, key(removed));
        }
        for added in new.difference(old) {
            self.add(set, key(added));
        }
    }

    fn change_target(&mut self, frontend: &Frontend, old: Option<&Target>, new: Option<&Target>) {
        let old = elements_of(frontend, old);
        let new = elements_of(frontend, new);
        for removed in old.difference(&new) {
            self.delete(&removed.map, removed.key.clone());
        }
        for added in new.difference(&old) {
            self.add(&added.map, format!("{} : {}", added.key, added.value));
        }
    }
}

/// An element of a map.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Element {
    map: String,
    key: String,
    value: String,
}

fn elements_of(frontend: &Frontend, target: Option<&Target>) -> BTreeSet<Element> {
    let Some(target) = target else { return BTreeSet::new() };
    let group = Group::of(frontend, target);
    let key = key_of(frontend);
    let backends = target.backends.iter().enumerate().map(|(number, backend)| Element {
        map: group.map(),
        key: format!("{key} . {number}"),
        value: match backend.port() {
            0 => backend.ip().to_string(),
            port => format!("{} . {port}", backend.ip()),
        },
    });

    let first = Gate::all(frontend, target).last().map_or_else(|| choosing_chain(frontend, target), Gate::chain);
    let chain =
        Element { map: format!("{}_chains", group.family.name()), key: key.clone(), value: format!("goto {first}") };
    backends.chain([chain]).collect()
}

fn key_of(frontend: &Frontend) -> String {
    let port = format!("{} . {}", frontend.protocol.name(), frontend.port);
    match frontend.address {
        None => port,
        Some(address) if frontend.is_all_ports() => address.to_string(),
        Some(address) => format!("{address} . {port}"),
    }
}

impl Table {
    /// The table with the frontends `all`, and the commands for [`Table::load`]. `delta` is the difference from the
    /// frontends of the old table to `all`.
    pub fn after(old: Option<Table>, layout: &NetworkLayout, all: &Frontends, delta: &Delta) -> (Table, String) {
        let exists = !all.cluster_ips.is_empty();
        if let Some(mut table) = old.filter(|old| old.layout == *layout && old.exists == exists) {
            table.is_replaced = false;
            let commands = table.change(&delta.before, &delta.after);
            return (table, commands);
        }

        let mut table = Table {
            layout: layout.clone(),
            exists,
            groups: BTreeSet::new(),
            gates: BTreeMap::new(),
            affinity: AffinityParts::default(),
            has_loopback: false,
            own_backends: BTreeMap::new(),
            is_replaced: true,
            handle: None,
            has_queue: false,
        };
        let commands = if exists { rules(layout) + &table.change(&Frontends::default(), all) } else { String::new() };
        (table, commands)
    }

    /// Whether the last commands create the table.
    pub fn is_new(&self) -> bool {
        self.is_replaced && self.exists
    }

    /// Whether the kernel's table is the one that was loaded, and still in effect. Without Services, none may be.
    pub fn is_intact(&self) -> io::Result<bool> {
        let found = self.find()?;
        Ok(found == self.handle && found.is_some() == self.exists)
    }

    fn find(&self) -> io::Result<Option<TableHandle>> {
        table_handle::find_ipv4(&self.layout.table(), "frontends")
    }

    /// Applies the last commands to the kernel, in one transaction.
    pub fn load(&mut self, commands: &str) -> io::Result<()> {
        if self.is_replaced {
            self.replace(commands)?;
            // After an error, the table does not count as intact.
            self.handle = self.find().unwrap_or_default();
        } else if !commands.is_empty() {
            firewall::nft(commands)?;
        }

        Ok(())
    }

    /// A new table takes over the session affinity sets, so the clients keep their backends when the agent restarts.
    fn replace(&self, commands: &str) -> io::Result<()> {
        let name = self.layout.table();
        let mut failure = None;
        if !self.affinity.sets.is_empty() {
            let removal = removal::clear_table_commands(&name, |set| self.affinity.sets.contains_key(set));
            match removal.and_then(|removal| firewall::nft(&(removal + commands))) {
                Ok(()) => return Ok(()),
                Err(error) => failure = Some(error),
            }
        }

        firewall::nft(&(firewall::delete_table(&name) + commands))?;
        if let Some(error) = failure {
            tracing::warn!(%error, "the clients of Services with sessionAffinity may get other pods");
        }
        Ok(())
    }

    /// The commands that replace the frontends `old` with `new`.
    fn change(&mut self, old: &Frontends, new: &Frontends) -> String {
        let name = self.layout.table();
        let mut commands = String::new();
        let mut edits = Edits::default();
        for (frontend, target) in old.targets.iter().filter(|(frontend, _)| !new.targets.contains_key(frontend)) {
            edits.change_target(frontend, Some(target), None);
        }

        for (frontend, target) in &new.targets {
            let group = Group::of(frontend, target);
            if !target.backends.is_empty() && self.groups.insert(group) {
                commands += &group.commands(&name);
            }
            if frontend.is_loopback() && !std::mem::replace(&mut self.has_loopback, true) {
                commands += &loopback::commands(&self.layout);
            }
            if old.targets.get(frontend) != Some(target) {
                edits.change_target(frontend, old.targets.get(frontend), Some(target));
            }
        }

        edits.change_set("cluster_ips", &old.cluster_ips, &new.cluster_ips, Ipv4Addr::to_string);
        edits.change_set("left_alone", &old.excluded, &new.excluded, key_of);
        self.count_own_backends(old, new, &mut edits);
        commands.extend(affinity_chains(new).map(|chain| self.affinity.add(&name, chain)));
        commands += &self.add_gates(new);
        for ((is_added, set), elements) in edits.0 {
            let verb = if is_added { "add" } else { "delete" };
            let _ = writeln!(commands, "{verb} element ip {name} {set} {{ {} }}", elements.join(", "));
        }

        commands += &self.remove_gates(old);
        commands.extend(affinity_chains(old).map(|chain| self.affinity.remove(&name, chain)));
        commands
    }

    /// Adds references to the gates of these frontends. Returns the commands that add the new ones.
    fn add_gates(&mut self, frontends: &Frontends) -> String {
        let name = self.layout.table();
        let mut commands = String::new();
        for gate in frontends.targets.iter().flat_map(|(frontend, target)| Gate::all(frontend, target)) {
            if !self.gates.contains_key(&gate) {
                let _ = writeln!(
                    commands,
                    "table ip {name} {{ chain {} {{ {}; }}; }}",
                    gate.chain(),
                    gate.rules(&self.layout)
                );
            }
            *self.gates.entry(gate).or_default() += 1;
        }
        commands
    }

    /// Drops references to the gates of these frontends. Returns the commands that delete the unused ones.
    fn remove_gates(&mut self, frontends: &Frontends) -> String {
        let name = self.layout.table();
        let mut commands = String::new();
        for gate in
            frontends.targets.iter().flat_map(|(frontend, target)| Gate::all(frontend, target).into_iter().rev())
        {
            let Some(uses) = self.gates.get_mut(&gate) else { continue };
            *uses -= 1;
            if *uses == 0 {
                self.gates.remove(&gate);
                let _ = writeln!(commands, "delete chain ip {name} {}", gate.chain());
            }
        }

        commands
    }

    /// Maintains the hairpin set `to_itself`. The new backends are counted first, so that a backend that stays causes
    /// no edit.
    fn count_own_backends(&mut self, old: &Frontends, new: &Frontends, edits: &mut Edits) {
        let pods = self.layout.pods;
        let own = |frontends: &Frontends| -> Vec<Ipv4Addr> {
            let backends = frontends.targets.values().flat_map(|target| &target.backends);
            backends.map(|backend| *backend.ip()).filter(|ip| pods.contains(*ip)).collect()
        };

        for ip in own(new) {
            let uses = self.own_backends.entry(ip).or_default();
            *uses += 1;
            if *uses == 1 {
                edits.add("to_itself", format!("{ip} . {ip}"));
            }
        }

        for ip in own(old) {
            let Some(uses) = self.own_backends.get_mut(&ip) else { continue };
            *uses -= 1;
            if *uses == 0 {
                self.own_backends.remove(&ip);
                edits.delete("to_itself", format!("{ip} . {ip}"));
            }
        }
    }
}

/// The table without its groups and its elements.
///
/// Chain `source`: the backend's reply must come back through this node, which restores the addresses. That is so if
/// the client or the backend is a pod of this node, and then the backend sees the client's address. Otherwise, and for
/// a pod that reaches itself, the node masquerades the client. A packet that no rule has redirected has its mark from
/// another process.
///
/// Chain `prerouting`: NAT comes before the kernel's own check for packets from other machines to 127.0.0.1.
///
/// Chain `outsiders`: blocks access to cluster IPs for packets that an encrypted node has marked as coming from outside
/// the cluster. It also sends the [resets](super::resets), before NAT: with `br_netfilter`, a reset for a pod leaves
/// through the bridge untranslated, so it must have the Service's address from the start.
///
/// Chain `asleep`: the first packet of a connection to a workload that is scaled to zero, or in a planned gap, waits in
/// the agent's queue, and then passes `frontends` again. The same lookup finds either a backend or the queue, so no
/// connection falls between the two. Until the agent has put the queue's rule before the `drop`, clients retransmit
/// their packet.
fn rules(layout: &NetworkLayout) -> String {
    let name = layout.table();
    let NetworkLayout { bridge, pods, cluster, screens_clients } = layout;
    let gateway = pods.gateway();
    let screen = if *screens_clients { screening::screen_chain(bridge) } else { String::new() };
    let outside_source = if *screens_clients { screening::source_rules(*pods, *cluster) } else { String::new() };

    format!(
        r#"table ip {name} {{
    set cluster_ips {{ type ipv4_addr; }}
    set to_itself {{ type ipv4_addr . ipv4_addr; }}
    set left_alone {{ type ipv4_addr . inet_proto . inet_service; }}
    map address_chains {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
    map all_ports_chains {{ type ipv4_addr : verdict; }}
    map node_chains {{ type inet_proto . inet_service : verdict; }}
    chain {CHAIN} {{
        drop
    }}
{screen}    chain asleep {{
        tcp flags & (syn | ack) == syn goto {CHAIN}
    }}
    chain frontends {{
        ip daddr . meta l4proto . th dport vmap @address_chains
        ip daddr vmap @all_ports_chains
        ip daddr . meta l4proto . th dport @left_alone return
        fib daddr type local ip daddr != 127.0.0.0/8 meta l4proto . th dport vmap @node_chains
    }}
    chain outsiders {{
        type filter hook prerouting priority {OUTSIDER_PRIORITY}; policy accept;
        meta mark & {OUTSIDER_MARK} != 0 ip daddr @cluster_ips drop
        ct mark & {RESET_MASK} == {RESET_MARK} ct direction original goto refuse
    }}
    chain prerouting {{
        type nat hook prerouting priority -99; policy accept;
        ip daddr != 127.0.0.0/8 jump frontends
    }}
    chain output {{
        type nat hook output priority -99; policy accept;
        jump frontends
    }}
    chain source {{
        type nat hook postrouting priority 99; policy accept;
        meta mark & {MARK} == 0 return
        ct status & dnat == 0 return
        meta mark set meta mark ^ {MARK}
        ct original ip daddr 127.0.0.1 snat to {gateway}
        ip saddr . ip daddr @to_itself snat to {gateway}
        oifname "{bridge}" snat to ip saddr
        ip saddr {pods} return
        {outside_source}
        ip daddr {cluster} snat to {gateway}
        masquerade
    }}
    chain refuse {{
        meta l4proto tcp reject with tcp reset
        reject
    }}
    chain refuse_forward {{
        type filter hook forward priority filter; policy accept;
        ct state new ip daddr @cluster_ips goto refuse
    }}
    chain refuse_output {{
        type filter hook output priority filter; policy accept;
        ct state new ip daddr @cluster_ips goto refuse
        ct mark & {RESET_MASK} == {RESET_MARK} ct direction original goto refuse
    }}
}}
"#
    )
}

/// The commands that make a new TCP connection try another backend if its backend does not respond, as on a node that
/// has just died. They add to a new table, and fail on a kernel without `CONFIG_NF_CONNTRACK_TIMEOUT`.
///
/// The kernel forgets its choice of a backend after a second without a reply. So it chooses again when the client
/// retransmits its SYN. The client would give up at the error "host unreachable", so the node does not send that error.
pub(super) fn failover(layout: &NetworkLayout) -> String {
    let name = layout.table();
    let NetworkLayout { pods, cluster, .. } = layout;
    format!(
        r#"table ip {name} {{
    ct timeout unanswered {{ protocol tcp; l3proto ip; policy = {{ syn_sent: 1 }}; }}
    chain choose_again {{
        type nat hook postrouting priority 98; policy accept;
        meta mark & {MARK} != 0 ct status dnat meta l4proto tcp ip daddr {cluster} ct timeout set "unanswered"
    }}
    chain keep_trying {{
        type filter hook output priority filter; policy accept;
        icmp type destination-unreachable icmp code host-unreachable ct status dnat ct protocol tcp \
            ct reply ip saddr {cluster} ct reply ip saddr != {pods} drop
    }}
}}
"#
    )
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{IpAddr, SocketAddrV4, TcpListener, TcpStream};
    use std::process::Command;
    use std::time::Duration;

    use minipod_proto::v1::{ServiceRoute, service_route};
    use nix::sched::{CloneFlags, unshare};

    use super::super::frontends::Routing;
    use super::super::testing::{changes, endpoint, machine, random_changes, random_machine, service};
    use super::*;
    use crate::Protocol;

    /// The tokens of all elements in the kernel's table, and the digest-based names, in a fixed order.
    fn elements() -> Vec<String> {
        let listed = Command::new("nft").args(["list", "ruleset"]).output().expect("install nftables");
        let text = String::from_utf8_lossy(&listed.stdout).into_owned();
        let lists = text.split("elements = {").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let mut all: Vec<String> =
            lists.flat_map(|list| list.split(',')).map(|element| element.trim().to_owned()).collect();
        let is_digest =
            |line: &&str| ["chain gate_", "chain affinity_", "set clients_"].iter().any(|it| line.contains(it));
        all.extend(text.lines().filter(is_digest).map(str::to_owned));
        all.sort();
        all
    }

    /// Needs root. The network namespace is destroyed with the test's thread.
    fn in_own_network(test: fn(NetworkLayout)) {
        let thread = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
            let range = |text: &str| text.parse().expect("a range");
            test(NetworkLayout {
                bridge: "mp0".into(),
                pods: range("10.42.0.0/24"),
                cluster: range("10.42.0.0/16"),
                screens_clients: false,
            });
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    #[test]
    fn a_packet_between_two_versions_of_the_table_is_not_refused() {
        in_own_network(|layout| {
            for arguments in ["link set lo up", "address add 10.43.0.9/32 dev lo"] {
                assert!(Command::new("ip").args(arguments.split(' ')).status().expect("install iproute2").success());
            }

            let address = Ipv4Addr::new(10, 43, 0, 9);
            let frontend = Frontend { address: Some(address), protocol: Protocol::Tcp, port: 80 };
            let target = Target {
                backends: vec![SocketAddrV4::new(address, 8080)],
                affinity: None,
                clients: None,
                is_screened: false,
                gap: None,
            };
            let map = Group::of(&frontend, &target).map();
            let all =
                Frontends { targets: [(frontend, target)].into(), cluster_ips: [address].into(), ..Default::default() };
            let (_, commands) = Table::after(None, &layout, &all, &Delta::default());
            firewall::nft(&format!("{commands}flush map ip {} {map}\n", layout.table())).expect(&commands);

            let connect =
                |port, limit| TcpStream::connect_timeout(&(address, port).into(), limit).map_err(|e| e.kind());
            assert_eq!(connect(81, Duration::from_secs(60)).err(), Some(ErrorKind::ConnectionRefused));
            assert_eq!(connect(80, Duration::from_millis(200)).err(), Some(ErrorKind::TimedOut));
        });
    }

    #[test]
    fn a_non_service_packet_keeps_its_source_address_whatever_its_mark() {
        in_own_network(|layout| {
            for arguments in ["link set lo up", "address add 192.0.2.1/32 dev lo", "address add 192.0.2.2/32 dev lo"] {
                assert!(Command::new("ip").args(arguments.split(' ')).status().expect("install iproute2").success());
            }
            let vpn =
                "table ip vpn { chain out { type filter hook output priority mangle; meta mark set 0xca6c; }; }\n";
            firewall::nft(&(rules(&layout) + vpn)).expect("the rules");
            let listener = TcpListener::bind("192.0.2.2:80").expect("a port");
            let stream = TcpStream::connect("192.0.2.2:80").expect("a connection");
            assert_eq!(listener.accept().expect("a client").1, stream.local_addr().expect("an address"));
        });
    }

    /// No agent reads the queue here, so a connection that waits times out.
    #[test]
    fn in_a_gap_all_but_the_exempt_clients_wait() {
        in_own_network(|layout| {
            for arguments in ["link set lo up", "address add 10.43.0.9/32 dev lo", "address add 10.42.0.1/24 dev lo"] {
                assert!(Command::new("ip").args(arguments.split(' ')).status().expect("install iproute2").success());
            }
            let _backend = TcpListener::bind("10.42.0.2:8").expect("a port");
            let mut routing = Routing::new("a");
            let mut old = None;

            let own_addresses = "10.43.0.9 10.42.0.1";
            for (exempt, has_endpoint, expected) in [
                (None, true, None),
                (Some("10.42.0.7"), true, Some(ErrorKind::TimedOut)),
                (Some(own_addresses), true, None),
                (Some(own_addresses), false, Some(ErrorKind::ConnectionRefused)),
                (Some(""), false, Some(ErrorKind::TimedOut)),
                (None, false, Some(ErrorKind::ConnectionRefused)),
            ] {
                let route = ServiceRoute {
                    endpoints: Vec::from_iter(has_endpoint.then(|| endpoint("10.42.0.2", "a"))),
                    planned_gap: exempt.map(|clients| service_route::Gap {
                        exempt_clients: clients.split(' ').map(str::to_owned).collect(),
                        ..Default::default()
                    }),
                    forwards_all_ports: true,
                    ..service("s 80 30001", 9)
                };
                let delta = routing.change(changes([route]), Some(machine("")));
                let (mut table, commands) = Table::after(old, &layout, routing.frontends(), &delta);
                table.load(&commands).expect(&commands);
                old = Some(table);

                let waits = expected == Some(ErrorKind::TimedOut);
                let limit = if waits { Duration::from_millis(100) } else { Duration::from_secs(60) };
                for frontend in ["10.43.0.9:80", "10.43.0.9:8", "10.42.0.1:30001"] {
                    let to: SocketAddrV4 = frontend.parse().expect("an address");
                    let outcome = TcpStream::connect_timeout(&to.into(), limit).err().map(|error| error.kind());
                    assert_eq!(outcome, expected, "{exempt:?} {has_endpoint} {to}");
                    assert_eq!(routing.waiting().get((to, to)).is_some(), waits, "{exempt:?} {has_endpoint} {to}");
                }
            }
        });
    }

    /// A node with one Service whose clients keep their backend. The machine itself is the client and all backends.
    struct StickyNode {
        layout: NetworkLayout,
        routing: Routing,
        table: Option<Table>,
        backends: TcpListener,
    }

    impl StickyNode {
        fn new(layout: NetworkLayout) -> StickyNode {
            for arguments in ["link set lo up", "address add 10.43.0.9/32 dev lo", "address add 10.42.0.1/24 dev lo"] {
                assert!(Command::new("ip").args(arguments.split(' ')).status().expect("install iproute2").success());
            }
            let backends = TcpListener::bind("0.0.0.0:8").expect("a port");
            StickyNode { layout, routing: Routing::new("a"), table: None, backends }
        }

        /// `ends` holds the last octet of each backend's address.
        fn serve(&mut self, sticky_seconds: u32, ends: impl IntoIterator<Item = u8>) {
            let endpoints = ends.into_iter().map(|end| endpoint(&format!("10.42.0.{end}"), "a")).collect();
            let route = ServiceRoute { is_sticky: true, sticky_seconds, endpoints, ..service("s 80 30001", 9) };
            let delta = self.routing.change(changes([route]), Some(machine("")));
            let (mut table, commands) = Table::after(self.table.take(), &self.layout, self.routing.frontends(), &delta);
            table.load(&commands).expect(&commands);
            if table.is_new() {
                firewall::nft(&failover(&self.layout)).expect("the rules for a dead backend");
            }
            self.table = Some(table);
        }

        /// The backend of several connections to the cluster IP and to the node port.
        fn backend(&self) -> u8 {
            let reached = [80, 30_001].repeat(4).into_iter().map(|port| {
                let _client = TcpStream::connect(("10.43.0.9", port)).expect("a connection");
                self.backends.accept().expect("a client").0.local_addr().expect("an address").ip()
            });
            match Vec::from_iter(reached.collect::<BTreeSet<_>>())[..] {
                [IpAddr::V4(only)] => only.octets()[3],
                ref several => panic!("the client has reached {several:?}"),
            }
        }

        /// Simulates the affinity timeout.
        fn forget_clients(&self) {
            let sets = self.table.iter().flat_map(|table| table.affinity.sets.keys());
            let commands: Vec<_> = sets.map(|set| format!("flush set ip {} {set}\n", self.layout.table())).collect();
            firewall::nft(&commands.concat()).expect("empty sets");
        }
    }

    #[test]
    fn a_client_keeps_its_backend_until_the_backend_goes_or_the_timeout_ends() {
        in_own_network(|layout| {
            let mut node = StickyNode::new(layout);
            node.serve(60, 2..6);
            let first = node.backend();
            node.serve(120, (6..40).chain([first]));
            assert_eq!(node.backend(), first, "other backends have come and gone");
            assert!(elements().iter().any(|element| element.starts_with("10.43.0.9 timeout")));
            assert!(firewall::run_nft(&["list", "ruleset"], "").expect("the rules").contains("ip saddr timeout 2m"));

            node.table = None;
            node.serve(120, (7..60).chain([first]));
            assert_eq!(node.backend(), first, "the agent has restarted");

            node.serve(120, 7..10);
            let second = node.backend();
            node.serve(120, (7..10).chain([first]));
            assert_eq!(node.backend(), second, "the first backend is back");

            let has_moved = (0..50).any(|_| {
                node.forget_clients();
                node.backend() != second
            });
            assert!(has_moved);
        });
    }

    #[test]
    fn with_the_default_timeout_a_new_client_gets_the_backend_of_earlier_releases() {
        in_own_network(|layout| {
            let mut node = StickyNode::new(layout);
            node.serve(0, 2..30);
            let first = node.backend();
            node.serve(0, 2..31);
            assert_eq!(node.backend(), first);

            node.forget_clients();
            let by_address = node.backend();
            for (frontend, target) in &node.routing.frontends().targets {
                let own = choosing_chain(frontend, target);
                let hash = Group::of(frontend, target).chain(29);
                firewall::nft(&format!("insert rule ip {} {own} goto {hash}\n", node.layout.table())).expect("a rule");
            }
            assert_eq!(node.backend(), by_address);
        });
    }

    #[test]
    fn changes_leave_the_same_elements_as_a_new_table() {
        in_own_network(|layout| {
            let mut routing = Routing::new("a");
            let mut old = None;
            let mut changes = 0;
            for seed in 0..30 {
                let mut rng = fastrand::Rng::with_seed(seed);
                let delta = routing.change(random_changes(&mut rng), Some(random_machine(&mut rng)));
                let (mut table, commands) = Table::after(old, &layout, routing.frontends(), &delta);
                table.load(&commands).expect(&commands);
                let changed = elements();
                changes += usize::from(!table.is_replaced);

                let nothing = Delta::default();
                assert_eq!(Table::after(Some(table), &layout, routing.frontends(), &nothing).1, "");
                let (mut fresh, commands) = Table::after(None, &layout, routing.frontends(), &nothing);
                fresh.load(&commands).expect(&commands);
                if fresh.is_new() {
                    firewall::nft(&failover(&layout)).expect("the rules for a dead backend");
                }

                assert_eq!(changed, elements(), "seed {seed}");
                old = Some(fresh);
            }
            assert!(changes > 25, "only a table's first Service makes it anew: {changes}");
        });
    }
}
