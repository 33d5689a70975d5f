//! Writes the commands for nft that make or change the table of Services.
//!
//! The first packet of a connection costs two lookups, however many Services there are. The map `*_chains` leads from
//! its frontend to the chain for the frontend's number of backends. That chain draws a number, and the map `*_backends`
//! leads from the frontend and this number to the backend. So a change of a Service changes only elements of maps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::Place;
use super::frontends::{Frontend, Frontends, Target};
use crate::firewall;

/// The bit of the packet mark that says "goes to a backend", from the choice until the packet leaves. kube-proxy uses
/// the same bit, so other software avoids it.
const MARK: u32 = 0x4000;
/// The table has chains for so many more and fewer backends than any frontend has. nft 1.0.6 cannot add such a chain
/// later, so a number beyond these needs a new table.
const SPARE_CHAINS: usize = 16;

/// A chain that chooses a backend: whether its frontends have an address, whether it is sticky, and its backends.
type Chain = (bool, bool, usize);

/// The kernel's table.
#[derive(Debug)]
pub(super) struct Table {
    place: Place,
    chains: BTreeSet<Chain>,
    pub frontends: Frontends,
    /// Whether the last commands have created the table, and not only changed its elements.
    pub is_new: bool,
}

/// The elements that are added to and deleted from each map and set.
#[derive(Default)]
struct Edits(BTreeMap<(bool, String), Vec<String>>);

impl Edits {
    fn change(&mut self, set: &str, key: String, old: Option<String>, new: Option<String>) {
        if old != new {
            let mut list =
                |is_added: bool, element| self.0.entry((is_added, set.to_owned())).or_default().push(element);
            old.into_iter().for_each(|_| list(false, key.clone()));
            new.into_iter().for_each(|value| list(true, format!("{key}{value}")));
        }
    }

    fn change_set(&mut self, set: &str, old: &BTreeSet<String>, new: &BTreeSet<String>) {
        let value = |all: &BTreeSet<String>, key| all.contains(key).then(String::new);
        old.symmetric_difference(new).for_each(|key| self.change(set, key.clone(), value(old, key), value(new, key)));
    }
}

fn family(has_address: bool) -> &'static str {
    if has_address { "address" } else { "node" }
}

fn chain_of(frontend: &Frontend, target: &Target) -> Chain {
    (frontend.address.is_some(), target.is_sticky, target.backends.len())
}

fn chain_name((has_address, is_sticky, count): Chain) -> String {
    format!("{}_{}_{count}", family(has_address), if is_sticky { "sticky" } else { "random" })
}

impl Table {
    /// The table with these frontends, and the commands that make it from the old one.
    pub fn after(old: Option<&Table>, place: Place, frontends: Frontends) -> (Table, String) {
        let name = firewall::table_name(&place.bridge) + firewall::SERVICES;
        let needed: BTreeSet<Chain> =
            frontends.targets.iter().map(|(frontend, target)| chain_of(frontend, target)).collect();
        let fits = |old: &&Table| {
            old.place == place && old.frontends.is_empty() == frontends.is_empty() && old.chains.is_superset(&needed)
        };
        let (none, mut commands) = (Frontends::default(), String::new());
        let old = old.filter(fits);
        let is_new = old.is_none() && !frontends.is_empty();
        let (before, chains) = match old {
            Some(old) => (&old.frontends, old.chains.clone()),
            None => {
                let around = |(has_address, is_sticky, count): Chain| {
                    (count.saturating_sub(SPARE_CHAINS).max(1)..=count + SPARE_CHAINS)
                        .map(move |count| (has_address, is_sticky, count))
                };
                let chains = needed.into_iter().chain([(true, false, 1), (false, false, 1)]).flat_map(around).collect();
                commands = firewall::delete_table(&name);
                commands.extend(is_new.then(|| rules(&name, &place, &chains)));
                (&none, chains)
            }
        };
        for ((is_added, set), elements) in edits(before, &frontends, &place).0 {
            let _ = writeln!(
                commands,
                "{} element ip {name} {set} {{ {} }}",
                if is_added { "add" } else { "delete" },
                elements.join(", ")
            );
        }
        (Table { place, chains, frontends, is_new }, commands)
    }
}

fn edits(old: &Frontends, new: &Frontends, place: &Place) -> Edits {
    let mut edits = Edits::default();
    for frontend in old.targets.keys().chain(new.targets.keys().filter(|it| !old.targets.contains_key(it))) {
        let targets = [old, new].map(|all| all.targets.get(frontend));
        if targets[0] == targets[1] {
            continue;
        }
        let address = frontend.address.map(|address| format!("{address} . ")).unwrap_or_default();
        let (key, family) =
            (format!("{address}{} . {}", frontend.protocol.name(), frontend.port), family(frontend.address.is_some()));
        let [before, after] =
            targets.map(|target| Some(format!(" : goto {}", chain_name(chain_of(frontend, target?)))));
        edits.change(&format!("{family}_chains"), key.clone(), before, after);
        for number in 0..targets.iter().flatten().map(|target| target.backends.len()).max().unwrap_or(0) {
            let [before, after] =
                targets.map(|target| target?.backends.get(number).map(|it| format!(" : {} . {}", it.ip(), it.port())));
            edits.change(&format!("{family}_backends"), format!("{key} . {number}"), before, after);
        }
    }
    for ip in old.cluster_ips.symmetric_difference(&new.cluster_ips) {
        let [before, after] = [old, new].map(|all| all.cluster_ips.contains(ip).then(String::new));
        edits.change("cluster_ips", ip.to_string(), before, after);
    }
    let [before, after] = [old, new].map(|all| {
        let backends = all.targets.values().flat_map(|target| &target.backends).map(|backend| *backend.ip());
        backends.filter(|ip| place.pods.contains(*ip)).map(|ip| format!("{ip} . {ip}")).collect()
    });
    edits.change_set("to_itself", &before, &after);
    edits
}

/// The table without its elements.
///
/// Chain `source`: the backend's answer must come back through this node, which restores the addresses. That is so if
/// the client or the backend is a pod of this node, and then the backend sees who calls. Otherwise, and for a pod that
/// reaches itself, the node puts its own address in the client's place.
fn rules(name: &str, Place { bridge, pods, cluster }: &Place, chains: &BTreeSet<Chain>) -> String {
    let mut choices = String::new();
    for chain @ (has_address, is_sticky, count) in chains.iter().copied() {
        let number =
            if is_sticky { format!("jhash ip saddr mod {count} seed 1") } else { format!("numgen random mod {count}") };
        let (name, address, family) =
            (chain_name(chain), if has_address { "ip daddr . " } else { "" }, family(has_address));
        let _ = writeln!(
            choices,
            "    chain {name} {{\n        meta mark set meta mark | {MARK} meta l4proto {{ tcp, udp, sctp }} \
             dnat ip to {address}meta l4proto . th dport . {number} map @{family}_backends\n    }}"
        );
    }
    let gateway = pods.gateway();
    format!(
        r#"table ip {name} {{
    set cluster_ips {{ type ipv4_addr; }}
    set to_itself {{ type ipv4_addr . ipv4_addr; }}
    map address_chains {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
    map node_chains {{ type inet_proto . inet_service : verdict; }}
    map address_backends {{ typeof ip daddr . meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }}
    map node_backends {{ typeof meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }}
{choices}    chain frontends {{
        ip daddr . meta l4proto . th dport vmap @address_chains
        fib daddr type local ip daddr != 127.0.0.0/8 meta l4proto . th dport vmap @node_chains
    }}
    chain prerouting {{
        type nat hook prerouting priority -99; policy accept;
        jump frontends
    }}
    chain output {{
        type nat hook output priority -99; policy accept;
        jump frontends
    }}
    chain source {{
        type nat hook postrouting priority 99; policy accept;
        meta mark & {MARK} == 0 return
        meta mark set meta mark ^ {MARK}
        ip saddr . ip daddr @to_itself snat to {gateway}
        oifname "{bridge}" snat to ip saddr
        ip saddr {pods} return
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
    }}
}}
"#
    )
}

/// The commands that make a new TCP connection try another backend if its backend does not answer, as on a node that
/// has just died. They add to a new table, and fail on a kernel without `CONFIG_NF_CONNTRACK_TIMEOUT`.
///
/// The kernel forgets its choice of a backend after a second without an answer. So it chooses again when the client
/// repeats its SYN. The client would give up at the error "host unreachable", so the node does not send that error.
pub(super) fn failover(Place { bridge, pods, cluster }: &Place) -> String {
    let name = firewall::table_name(bridge) + firewall::SERVICES;
    format!(
        r#"table ip {name} {{
    ct timeout unanswered {{ protocol tcp; l3proto ip; policy = {{ syn_sent: 1 }}; }}
    chain choose_again {{
        type nat hook postrouting priority 98; policy accept;
        meta mark & {MARK} != 0 meta l4proto tcp ip daddr {cluster} ct timeout set "unanswered"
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
    use std::net::{Ipv4Addr, SocketAddrV4};

    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::Protocol;

    fn random_frontends(rng: &mut fastrand::Rng) -> Frontends {
        let mut all = Frontends::default();
        for _ in 0..rng.usize(..6) {
            let ip = Ipv4Addr::new(10, 43, 0, rng.u8(2..5));
            let frontend = Frontend {
                address: rng.bool().then_some(ip),
                protocol: [Protocol::Tcp, Protocol::Udp][rng.usize(..2)],
                port: 80,
            };
            let count = if rng.u8(..8) == 0 { 40 } else { rng.u8(1..4) };
            let backends = (0..count).map(|number| SocketAddrV4::new(Ipv4Addr::new(10, 42, rng.u8(..2), number), 8080));
            all.targets.insert(frontend, Target { backends: backends.collect(), is_sticky: rng.u8(..8) == 0 });
            all.cluster_ips.insert(ip);
        }
        all
    }

    /// The words of all elements in the kernel's table, in a fixed order.
    fn elements() -> Vec<String> {
        let listed = std::process::Command::new("nft").args(["list", "ruleset"]).output().expect("install nftables");
        let text = String::from_utf8_lossy(&listed.stdout).into_owned();
        let lists = text.split("elements = {").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let mut all: Vec<String> =
            lists.flat_map(|list| list.split(',')).map(|element| element.trim().to_owned()).collect();
        all.sort();
        all
    }

    /// Needs root. The network namespace ends with the test's thread.
    #[test]
    fn changes_leave_the_same_elements_as_a_new_table() {
        let test = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
            let range = |text: &str| text.parse().expect("a range");
            let place = Place { bridge: "mp0".into(), pods: range("10.42.0.0/24"), cluster: range("10.42.0.0/16") };
            let (mut old, mut changes) = (None, 0);
            for seed in 0..30 {
                let frontends = || random_frontends(&mut fastrand::Rng::with_seed(seed));
                let (table, commands) = Table::after(old.as_ref(), place.clone(), frontends());
                firewall::nft(&commands).expect(&commands);
                let (changed, fresh) = (elements(), Table::after(None, place.clone(), frontends()));
                changes += usize::from(!commands.contains("delete table"));
                assert_eq!(Table::after(Some(&table), place.clone(), frontends()).1, "", "nothing has changed");
                firewall::nft(&fresh.1).expect(&fresh.1);
                if fresh.0.is_new {
                    firewall::nft(&failover(&place)).expect("the rules for a dead backend");
                }
                assert_eq!(changed, elements(), "seed {seed}");
                old = Some(fresh.0);
            }
            assert!(changes > 5, "{changes}");
        };
        std::thread::spawn(test).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
}
