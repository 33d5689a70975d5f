//! Finds the machine's firewalls in the kernel's rules, and says how to open them.

use super::{FORWARD, FilterTable, INPUT, Iptables, SERVICE_MARK, is_drop, target_of};
use crate::programs::{find_program, run};
use crate::{Cidr, DNS_PORT, Protocol};

/// A diagnosis names at most this many firewalls.
const MAX_SUSPECTS: usize = 3;

/// The packets that a chain filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    /// Those for the machine itself.
    Input,
    /// Those between pods and anything but their own node.
    Forward,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Program {
    Firewalld,
    Ufw,
    Iptables,
    /// With the family and the name of a table, such as `inet filter`.
    Nftables(String),
}

/// A chain that can drop packets.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FilterChain {
    name: String,
    hook: Hook,
    /// Whether it drops all packets that no rule accepts.
    is_closed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Firewall {
    program: Program,
    chains: Vec<FilterChain>,
    /// Whether it drops the connections to published ports, unless the administrator has allowed them.
    stops_published_ports: bool,
}

/// What a firewall must let through.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Opening<'a> {
    /// The traffic of pods. `api_port` is the port of the API server that they use.
    Pods { bridge: &'a str, cluster: Cidr, api_port: Option<u16> },
    /// The UDP port of WireGuard or of the VXLAN tunnel.
    Port(u16),
    /// A port for outside clients.
    Published(Protocol, u16),
}

/// The likely cause of dropped packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Suspicion {
    /// The names of the firewalls. Empty if the machine has none.
    pub(crate) cause: String,
    /// An instruction with the commands that open them.
    pub(crate) fix: String,
}

/// The host firewall, for the node's status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FirewallSummary {
    /// The firewall that filters the machine's incoming packets. Empty if there is none.
    pub name: &'static str,
    /// Whether some firewall filters the published ports too.
    pub filters_forwarded_ports: bool,
}

/// The firewalls of this machine, other than the agent's own rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostFirewalls(Vec<Firewall>);

impl HostFirewalls {
    /// Runs `iptables` and `nft`. Rules that cannot be read count as absent.
    pub(crate) fn find(bridge: &str) -> Self {
        let iptables = Iptables::find().map(|iptables| iptables.filter_table()).unwrap_or_default();
        let program = find_program("nft");
        let nft = |command: &str| {
            let arguments: Vec<&str> = command.split(' ').collect();
            program.as_ref().and_then(|program| run(program, &arguments, "").ok()).unwrap_or_default()
        };
        Self::read(&iptables, nft, bridge)
    }

    /// `nft` returns the output of nft with these arguments.
    pub(super) fn read(iptables: &FilterTable, nft: impl Fn(&str) -> String, bridge: &str) -> Self {
        let mut firewalls = Vec::from_iter(of_iptables(iptables, bridge));
        for table in foreign_tables(&nft("list chains")) {
            if table == "inet firewalld" {
                firewalls.insert(0, firewalld());
            } else {
                let listing = nft(&format!("--terse list table {table}"));
                firewalls.push(of_nftables(table, &listing, bridge));
            }
        }

        Self(firewalls)
    }

    /// What the node's status says about them.
    pub(crate) fn summary(&self) -> FirewallSummary {
        let closed = self.0.iter().find(|firewall| firewall.chains_at(&[Hook::Input]).any(|chain| chain.is_closed));
        let filtering = self.0.iter().find(|firewall| firewall.filters(&[Hook::Input]));
        let stopping = self.0.iter().find(|firewall| firewall.stops_published_ports);
        FirewallSummary {
            name: closed.or(filtering).or(stopping).map_or("", |firewall| firewall.program.name()),
            filters_forwarded_ports: stopping.is_some(),
        }
    }

    /// The firewalls that most likely drop packets at one of these hooks.
    pub(crate) fn suspect(&self, hooks: &[Hook], opening: Opening<'_>) -> Suspicion {
        let mut suspects: Vec<&Firewall> = self.0.iter().filter(|firewall| firewall.filters(hooks)).collect();
        if suspects.iter().any(|firewall| firewall.blocks_by_default(hooks, opening)) {
            suspects.retain(|firewall| firewall.blocks_by_default(hooks, opening));
        }
        suspects.truncate(MAX_SUSPECTS);
        if suspects.is_empty() {
            return Suspicion::default();
        }

        let names: Vec<String> = suspects.iter().map(|firewall| firewall.describe(hooks)).collect();
        let commands: Vec<String> = suspects.iter().flat_map(|firewall| firewall.commands(opening)).collect();
        let is_permanent =
            suspects.iter().all(|firewall| matches!(firewall.program, Program::Firewalld | Program::Ufw));
        let saving = if is_permanent { "" } else { ", and save these rules" };
        Suspicion { cause: names.join(" or "), fix: format!("run `{}`{saving}", commands.join(" && ")) }
    }
}

impl Program {
    fn name(&self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
            Self::Iptables => "iptables",
            Self::Nftables(_) => "nftables",
        }
    }
}

impl Firewall {
    fn chains_at<'a>(&'a self, hooks: &'a [Hook]) -> impl Iterator<Item = &'a FilterChain> {
        self.chains.iter().filter(|chain| hooks.contains(&chain.hook))
    }

    fn filters(&self, hooks: &[Hook]) -> bool {
        self.chains_at(hooks).next().is_some()
    }

    /// Whether the packets are dropped unless the administrator has allowed them.
    fn blocks_by_default(&self, hooks: &[Hook], opening: Opening<'_>) -> bool {
        let is_opened_by_agent =
            matches!((&self.program, opening), (Program::Ufw | Program::Iptables, Opening::Pods { .. }));
        !is_opened_by_agent && self.chains_at(hooks).any(|chain| chain.is_closed)
    }

    fn describe(&self, hooks: &[Hook]) -> String {
        let Program::Nftables(table) = &self.program else { return self.program.name().to_owned() };
        let chains: Vec<String> = self.chains_at(hooks).map(|chain| format!("chain {}", chain.name)).collect();
        format!("nftables (table {table}, {})", chains.join(", "))
    }

    /// The shell commands that make the opening.
    fn commands(&self, opening: Opening<'_>) -> Vec<String> {
        match &self.program {
            Program::Firewalld => firewalld_commands(opening),
            Program::Ufw => ufw_commands(opening),
            Program::Iptables => iptables_commands(opening),
            Program::Nftables(table) => {
                let mut insertions = Vec::new();
                for FilterChain { name, hook, .. } in &self.chains {
                    let conditions = nftables_conditions(*hook, opening).into_iter();
                    insertions
                        .extend(conditions.map(|condition| format!("insert rule {table} {name} {condition} accept")));
                }
                vec![format!("nft '{}'", insertions.join("; "))]
            }
        }
    }
}

fn firewalld_commands(opening: Opening<'_>) -> Vec<String> {
    let changes = match opening {
        Opening::Pods { bridge, cluster, .. } => vec![
            format!("--zone=trusted --add-source={cluster}"),
            format!("--zone=trusted --add-interface={bridge} --add-interface=mpw+"),
        ],
        Opening::Port(port) => vec![format!("--add-port={port}/udp")],
        Opening::Published(protocol, port) => vec![format!("--add-port={port}/{}", protocol.name())],
    };
    let commands = changes.into_iter().map(|change| format!("firewall-cmd --permanent {change}"));
    commands.chain(["firewall-cmd --reload".to_owned()]).collect()
}

fn ufw_commands(opening: Opening<'_>) -> Vec<String> {
    match opening {
        Opening::Pods { bridge, api_port, .. } => {
            let routed = ["in", "out"].map(|direction| format!("ufw route prepend allow {direction} on {bridge}"));
            let ports = api_port.into_iter().chain([DNS_PORT]);
            let local = ports.map(|port| format!("ufw prepend allow in on {bridge} to any port {port}"));
            routed.into_iter().chain(local).collect()
        }
        Opening::Port(port) => vec![format!("ufw prepend allow {port}/udp")],
        // The first command gets ahead of a wider `deny`. The second one replaces a `deny` of exactly this port.
        Opening::Published(protocol, port) => {
            ["prepend allow", "allow"].map(|verb| format!("ufw {verb} {port}/{}", protocol.name())).into()
        }
    }
}

fn iptables_commands(opening: Opening<'_>) -> Vec<String> {
    let rules = match opening {
        Opening::Pods { bridge, api_port, .. } => {
            let ports = [("udp", DNS_PORT), ("tcp", DNS_PORT)].into_iter().chain(api_port.map(|port| ("tcp", port)));
            let local = ports.map(|(protocol, port)| format!("INPUT -i {bridge} -p {protocol} --dport {port}"));
            let of_service = format!("FORWARD -m connmark --mark {SERVICE_MARK:#x}/{SERVICE_MARK:#x}");
            [format!("FORWARD -i {bridge}"), format!("FORWARD -o {bridge}"), of_service]
                .into_iter()
                .chain(local)
                .collect()
        }
        Opening::Port(port) => vec![format!("INPUT -p udp --dport {port}")],
        Opening::Published(protocol, port) => vec![format!("INPUT -p {} --dport {port}", protocol.name())],
    };
    rules.iter().map(|rule| format!("iptables -I {rule} -j ACCEPT")).collect()
}

/// The conditions of the accepting rules that a chain needs.
fn nftables_conditions(hook: Hook, opening: Opening<'_>) -> Vec<String> {
    let from_device = r#"iifname "mpw*""#.to_owned();
    let path_monitoring = format!("{from_device} ip saddr 240.0.0.0/4");
    match (hook, opening) {
        (Hook::Forward, Opening::Pods { bridge, .. }) => {
            let of_service = format!("ct mark & {SERVICE_MARK:#x} != 0");
            vec![format!(r#"iifname "{bridge}""#), format!(r#"oifname "{bridge}""#), from_device, of_service]
        }
        (Hook::Input, Opening::Pods { bridge, api_port, .. }) => {
            let ports = api_port.map_or_else(|| DNS_PORT.to_string(), |port| format!("{{ {DNS_PORT}, {port} }}"));
            vec![format!(r#"iifname "{bridge}" meta l4proto {{ tcp, udp }} th dport {ports}"#), path_monitoring]
        }
        (Hook::Forward, Opening::Port(_) | Opening::Published(..)) => Vec::new(),
        (Hook::Input, Opening::Published(protocol, port)) => vec![format!("{} dport {port}", protocol.name())],
        (Hook::Input, Opening::Port(port)) => vec![format!("udp dport {port}"), path_monitoring],
    }
}

/// The agent does not read firewalld's rules. They admit all connections whose destination was translated.
fn firewalld() -> Firewall {
    let chains = [Hook::Input, Hook::Forward].map(|hook| FilterChain { name: String::new(), hook, is_closed: true });
    Firewall { program: Program::Firewalld, chains: chains.into(), stops_published_ports: false }
}

fn of_nftables(table: String, listing: &str, bridge: &str) -> Firewall {
    let chains = dropping_chains(listing);
    let to_bridge = format!(r#"oifname "{bridge}" accept"#);
    let service_mark = format!("{SERVICE_MARK:#010x}");
    let admits_published_ports = |rule: &str| {
        rule == to_bridge || (rule.contains("accept") && (rule.contains("dnat") || rule.contains(&service_mark)))
    };

    let is_closed = chains.iter().any(|chain| chain.hook == Hook::Forward && chain.is_closed);
    let stops_published_ports = is_closed && !listing.lines().map(str::trim).any(admits_published_ports);
    Firewall { program: Program::Nftables(table), chains, stops_published_ports }
}

/// Whether `FORWARD` has a catch-all rule that published ports reach. Behind a DROP policy the agent admits them.
fn iptables_stops_published_ports(table: &FilterTable, bridge: &str) -> bool {
    let Some(end) = table.catch_all(FORWARD) else { return false };
    let to_bridge = format!("-o {bridge} -j ACCEPT");
    let service_mark = format!("--mark {SERVICE_MARK:#x}/");
    let admits = |rule: &str| {
        rule == to_bridge || (rule.ends_with("-j ACCEPT") && (rule.contains("DNAT") || rule.contains(&service_mark)))
    };

    // The other chains may be called before the catch-all rule.
    let all_rules = table.0.lines().filter_map(|line| line.strip_prefix("-A ")?.split_once(' '));
    let of_other_chains = all_rules.filter(|(chain, _)| ![INPUT, FORWARD].contains(chain)).map(|(_, rule)| rule);
    !table.rules(FORWARD).take(end).chain(of_other_chains).any(admits)
}

fn of_iptables(table: &FilterTable, bridge: &str) -> Option<Firewall> {
    // A disabled ufw leaves other chains behind, but not this one.
    let program = if table.has_chain("ufw-user-input") {
        Program::Ufw
    } else if table.has_chain("INPUT_ZONES") {
        return Some(firewalld());
    } else {
        Program::Iptables
    };

    let has_any_drop = table.0.lines().filter_map(target_of).any(is_drop);
    let mut chains = Vec::new();
    for (name, hook) in [(INPUT, Hook::Input), (FORWARD, Hook::Forward)] {
        let is_closed = table.has_drop_policy(name) || table.catch_all(name).is_some();
        let may_drop = |target: &str| is_drop(target) || (has_any_drop && table.has_chain(target));
        if is_closed || table.rules(name).filter_map(target_of).any(may_drop) {
            chains.push(FilterChain { name: name.to_owned(), hook, is_closed });
        }
    }

    let stops_published_ports = iptables_stops_published_ports(table, bridge);
    (!chains.is_empty()).then_some(Firewall { program, chains, stops_published_ports })
}

/// A chain in the output of nft.
struct ListedChain<'a> {
    /// The family and the name of its table.
    table: &'a str,
    name: &'a str,
    lines: Vec<&'a str>,
}

impl ListedChain<'_> {
    fn hook(&self) -> Option<Hook> {
        let hook = self.lines.iter().find_map(|line| line.strip_prefix("type filter hook "))?;
        match hook.split(' ').next()? {
            "input" => Some(Hook::Input),
            "forward" => Some(Hook::Forward),
            _ => None,
        }
    }

    fn has_word(&self, wanted: [&str; 2]) -> bool {
        self.lines.iter().flat_map(|line| line.split([' ', ';', ','])).any(|word| wanted.contains(&word))
    }

    fn is_closed(&self) -> bool {
        let is_catch_all = |line: &str| {
            let is_passive =
                |word: &&str| ["counter", "packets", "bytes", "log"].contains(word) || word.parse::<u64>().is_ok();
            matches!(line.split(' ').find(|word| !is_passive(word)), Some("drop" | "reject"))
        };
        self.lines.iter().any(|line| line.ends_with("policy drop;") || is_catch_all(line))
    }
}

fn listed_chains(listing: &str) -> Vec<ListedChain<'_>> {
    let mut chains: Vec<ListedChain<'_>> = Vec::new();
    let mut table = "";
    for line in listing.lines().map(str::trim) {
        let opened = |keyword: &str| line.strip_prefix(keyword)?.split_once(" {").map(|(name, _)| name);
        if let Some(name) = opened("table ") {
            table = name;
        } else if let Some(name) = opened("chain ") {
            chains.push(ListedChain { table, name, lines: Vec::new() });
        } else if let Some(chain) = chains.last_mut() {
            chain.lines.push(line);
        }
    }
    chains
}

/// The IPv4 tables in the output of `nft list chains` that filter packets, except those of agents and of iptables.
fn foreign_tables(listing: &str) -> Vec<String> {
    let mut tables = Vec::new();
    for chain in listed_chains(listing).iter().filter(|chain| chain.hook().is_some()) {
        let Some((family @ ("ip" | "inet"), name)) = chain.table.split_once(' ') else { continue };
        let is_of_iptables = family == "ip" && [INPUT, FORWARD].contains(&chain.name);
        if !is_of_iptables && !name.starts_with("minipod") {
            tables.push(chain.table.to_owned());
        }
    }
    tables.dedup();
    tables
}

/// The base chains in the listing of one table that drop packets, or jump to a chain that may.
fn dropping_chains(listing: &str) -> Vec<FilterChain> {
    const DROPS: [&str; 2] = ["drop", "reject"];

    let chains = listed_chains(listing);
    let has_any_drop = chains.iter().any(|chain| chain.has_word(DROPS));
    let dropping =
        chains.iter().filter(|chain| chain.has_word(DROPS) || (has_any_drop && chain.has_word(["jump", "goto"])));
    dropping
        .filter_map(|chain| {
            Some(FilterChain { name: chain.name.to_owned(), hook: chain.hook()?, is_closed: chain.is_closed() })
        })
        .collect()
}
