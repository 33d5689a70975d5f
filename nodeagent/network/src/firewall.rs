//! Installs the pod network's firewall and NAT rules with `nft`, and enables IP forwarding for pods.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::path::Path;

use super::encryption::firewall_rules::EncryptionRules;
use super::encryption::peer::MONITORING_RANGE;
use super::host_firewall::{self, SERVICE_MARK};
use super::nodes::NodeRules;
use super::ports::{HostPortPolicy, PortForward};
use super::programs::{find_program, run};
use super::table_handle::{self, TableHandle};
use super::{Cidr, NetConfig, screening, sysctls};

/// The oldest version of nft that is known to accept all rules of the agent.
const TESTED_NFT: [u32; 3] = [1, 0, 6];
/// A map of the kind that Services need. nft 1.0.2 rejects it, because a `numgen` value has no size there.
const SAMPLE_RULES: &str = "table ip minipod_sample {
    map backends { typeof meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }
    chain choice {
        meta l4proto { tcp, udp } dnat ip to meta l4proto . th dport . numgen random mod 2 map @backends
    }
}
";
/// This file exists only if the kernel has IPv6.
const IPV6: &str = "/proc/net/if_inet6";

/// The nameserver in the pods' resolv.conf. No interface has this link-local address: a NAT rule redirects its queries
/// to [`DNS_PORT`].
pub const NAMESERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 76, 53);
/// The port of the node's DNS server, at the bridge's address. The port is not 53, because another process on the
/// machine may listen on port 53 there.
pub const DNS_PORT: u16 = 7653;
/// The name suffixes of the nftables tables for Services, NetworkPolicies and sleep (pausing idle workloads or scaling
/// them to zero).
pub(super) const SERVICES: &str = "_services";
pub(super) const POLICIES: &str = "_policies";
pub(super) const SLEEP: &str = "_sleep";

/// A forwarding rule: pods call the API at a fixed address, and the node passes these connections to one API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiForward {
    /// The address that pods call.
    pub service: SocketAddrV4,
    /// The API server's TLS address.
    pub server: SocketAddrV4,
    /// Whether the agent itself connects to that address. If so, the API calls of pods can bypass WireGuard.
    pub is_used_by_agent: bool,
}

/// The inputs of the firewall rules.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleInputs {
    /// The CIDR of all pods in the cluster.
    pub(super) cluster: Option<Cidr>,
    /// The ports of the node that are forwarded to pods.
    pub(super) forwards: Vec<PortForward>,
    pub(super) nodes: NodeRules,
    /// Where the node forwards the API calls of pods.
    pub(super) api: Option<ApiForward>,
    pub(super) screens_clients: bool,
    pub(super) policy: HostPortPolicy,
}

/// Makes the machine forward the packets of pods and Services, and checks that its nft is new enough.
///
/// # Errors
/// The first missing prerequisite. The remaining steps still run.
pub(super) fn prepare_machine(
    config: &NetConfig,
    has_encryption: bool,
    api: Option<ApiForward>,
    screens_clients: bool,
) -> io::Result<()> {
    if let Err(error) = sysctls::tune_conntrack() {
        tracing::warn!(%error, "connections through Services may break under load");
    }

    let forwarding = sysctls::enable_forwarding();
    let mut rules = host_firewall::for_pods(&config.bridge, DNS_PORT);
    rules.extend(host_firewall::for_published_ports(&config.bridge, screens_clients));
    rules.extend(api.map(|api| host_firewall::for_api(&config.bridge, api.service)));
    if has_encryption {
        rules.extend(host_firewall::for_encryption());
    }

    let obsolete = host_firewall::for_published_ports(&config.bridge, !screens_clients);
    let accepted = host_firewall::replace(&obsolete, &rules);
    let screened =
        if screens_clients { screening::install(&config.bridge, config.pod_cidr, MONITORING_RANGE) } else { Ok(()) };

    check_installed_nft().and(forwarding).and(accepted).and(screened)
}

/// Fails unless the machine's nft supports the agent's rules.
pub(super) fn check_installed_nft() -> io::Result<()> {
    check_nft(run_nft(&["--version"], ""), try_sample)
}

/// Has nft and the kernel check [`SAMPLE_RULES`] in a dry run.
fn try_sample() -> io::Result<()> {
    run_nft(&["--check", "-f", "-"], SAMPLE_RULES).map(drop)
}

/// Checks the output of `nft --version`. An older version must pass `try_sample`, because distributions backport fixes.
/// This way the node finds out before its first Service.
fn check_nft(version: io::Result<String>, try_sample: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let [major, minor, patch] = TESTED_NFT;
    let lacks = |what: String| io::Error::other(format!("install nftables {major}.{minor}.{patch} or newer: {what}"));
    let version = version.map_err(|error| lacks(error.to_string()))?;
    let number = version.split_whitespace().find_map(|word| word.strip_prefix('v')).unwrap_or("unknown");
    let parts: Vec<u32> = number.split('.').map_while(|part| part.parse().ok()).collect();
    if parts.as_slice() >= TESTED_NFT.as_slice() {
        return Ok(());
    }
    try_sample().map_err(|error| lacks(format!("version {number} refuses the rules of Services: {error}")))
}

/// Replaces the agent's firewall rules with those for `wanted`.
///
/// # Errors
/// An error from nft. The old rules then remain in effect.
pub(super) fn apply(config: &NetConfig, wanted: &RuleInputs) -> io::Result<()> {
    let table = table_name(&config.bridge);
    let has_ipv6 = Path::new(IPV6).exists();
    let rules = rules(config, wanted, has_ipv6);

    // A chain created by another minipod version may use a different hook, which can be changed only by recreating the
    // table.
    nft(&rules).or_else(|_| nft(&(delete_table(&table) + &delete_ipv6_table(&table, has_ipv6) + &rules)))?;

    // The rules must exist first: without their chain `guard`, `route_localnet` would open the node's 127.0.0.1 to
    // pods.
    let is_api_local = wanted.api.is_some_and(|api| api.server.ip().is_loopback());
    route_localnet(&config.bridge, is_api_local || !wanted.forwards.is_empty());
    Ok(())
}

/// Finds the table that [`apply`] loads, if it is in effect.
///
/// # Errors
/// An error from netlink.
pub(super) fn find_table(bridge: &str) -> io::Result<Option<TableHandle>> {
    table_handle::find_ipv4(&table_name(bridge), "guard")
}

/// Sets whether the kernel routes loopback addresses over the bridge. The node needs this to reach a `hostPort` at
/// 127.0.0.1, and pods need it to reach an API server that listens only on 127.0.0.1. The chain `guard` still drops
/// packets that pods address to 127.0.0.1 themselves.
fn route_localnet(bridge: &str, is_needed: bool) {
    let file = format!("/proc/sys/net/ipv4/conf/{bridge}/route_localnet");
    let value = if is_needed { "1" } else { "0" };
    if fs::read_to_string(&file).is_ok_and(|now| now.trim() == value) {
        return;
    }

    match fs::write(&file, value) {
        Err(error) if is_needed => tracing::warn!(file, %error, "hostPorts do not respond on 127.0.0.1"),
        Err(error) => tracing::warn!(file, %error, "a packet rule alone keeps pods from the node's 127.0.0.1"),
        Ok(()) => {}
    }
}

/// Removes the agent's rules.
pub(super) fn disable(bridge: &str) {
    let name = table_name(bridge);
    let tables = ["", SERVICES, POLICIES, SLEEP].map(|end| delete_table(&format!("{name}{end}")));
    let removed = nft(&(tables.concat() + &delete_ipv6_table(&name, Path::new(IPV6).exists())));
    let mut host_rules = host_firewall::for_pods(bridge, DNS_PORT);
    host_rules
        .extend([false, true].into_iter().flat_map(|screens| host_firewall::for_published_ports(bridge, screens)));

    let removed_from_host = host_firewall::remove(&host_rules).and(screening::remove(bridge));
    if let Err(error) = removed.and(removed_from_host).and(host_firewall::remove_for_api(bridge)) {
        tracing::debug!(%error, "firewall rules are not removed");
    }
}

/// Formats an address with all eight groups. nft cannot parse every short form that embeds an IPv4 address.
pub(crate) fn nft_address(address: Ipv6Addr) -> String {
    address.segments().map(|group| format!("{group:x}")).join(":")
}

/// The nft commands that remove a table. The first command creates the table if it is missing, so that the deletion
/// cannot fail.
pub(super) fn delete_table(table: &str) -> String {
    format!("table ip {table}\ndelete table ip {table}\n")
}

/// The nft commands that remove the agent's IPv6 table.
fn delete_ipv6_table(table: &str, has_ipv6: bool) -> String {
    if has_ipv6 { format!("table ip6 {table}\ndelete table ip6 {table}\n") } else { String::new() }
}

/// The agent's rules, as input for nft. One transaction replaces them all. Their chains stay, because the removal of a
/// hook drops the packets that wait for a workload that is scaled to zero.
///
/// Chain `ports`: forwards the `hostPort`s, for packets from any sender. The pod must send its replies back through the
/// node, which restores the original addresses. So connections from the node's own 127.0.0.1, and from a pod to a port
/// of its own node, get the bridge's address as their source (chain `postrouting`).
///
/// Chain `guard`: keeps pods away from processes that listen only on the node's 127.0.0.1.
///
/// Chain `segments`: lowers the MSS that a pod announces in a TCP SYN. A pod knows only the MTU of its own link, and
/// the machine's link may have a smaller one, as in many clouds. Larger packets would be silently lost (RFC 2923).
///
/// Chain `to_backends`: marks the connections of Services, so that the machine's own rules can accept them
/// ([`host_firewall`]). It also has the [`routed_client_rules`].
///
/// Chain `neighbours`: drops the ICMP redirects with which the kernel would tell a pod to reach another pod of the node
/// directly. Replies would then bypass the rules of Services.
///
/// Chains `dns_*`: pass the queries of pods to the node's DNS server, and block other machines from using that server.
///
/// Chain `tunnel`: accepts packets to the VXLAN port only from nodes. Any other sender could send packets into the pod
/// network with a spoofed source.
fn rules(config: &NetConfig, wanted: &RuleInputs, has_ipv6: bool) -> String {
    let RuleInputs { cluster, forwards, nodes, api, .. } = wanted;
    let api = api.map(|api| api_chains(api, &config.bridge)).unwrap_or_default();
    let bridge = &config.bridge;
    let pods = config.pod_cidr;
    let table = table_name(&config.bridge);
    let beyond = cluster.map_or_else(String::new, |cidr| format!("ip daddr != {cidr} "));
    let forwarding = if forwards.is_empty() { String::new() } else { port_chains(wanted, bridge) };

    let back = if forwards.is_empty() {
        String::new()
    } else {
        format!(
            r#"        ip saddr 127.0.0.0/8 oifname "{bridge}" masquerade
        ip saddr {pods} oifname "{bridge}" ct status dnat masquerade
"#
        )
    };

    let routed_clients = routed_client_rules(wanted, config);
    let gateway = pods.gateway();
    let to_port = "meta l4proto { tcp, udp } th dport";
    let port = config.tunnel_port;
    let guard = |who: &str| {
        format!(
            r#"    chain tunnel {{
        type filter hook input priority filter; policy accept;
        udp dport {port} {who}drop
    }}
"#
        )
    };

    let mut tunnel = String::new();
    let mut ipv6 = delete_ipv6_table(&table, has_ipv6);
    if let Some(peers) = set_of(&nodes.tunnel_peers) {
        tunnel = guard(&format!("ip saddr != {peers} "));
        if has_ipv6 {
            ipv6 = format!("table ip6 {table}\nflush table ip6 {table}\ntable ip6 {table} {{\n{}}}\n", guard(""));
        }
    }

    let encryption = nodes.encryption.as_ref().map(|rules| rules.commands(&table, wanted.api)).unwrap_or_default();
    let into_device = nodes.encryption.as_ref().map(EncryptionRules::source_rules).unwrap_or_default();
    let unused = ["prerouting", "output", "ports"].into_iter().filter(|_| forwards.is_empty());
    let removals: String =
        unused.map(|it| format!("add chain ip {table} {it}\ndelete chain ip {table} {it}\n")).collect();
    format!(
        r#"table ip {table}
flush table ip {table}
{removals}table ip {table} {{
    chain guard {{
        type filter hook prerouting priority raw; policy accept;
        iifname "{bridge}" ip daddr 127.0.0.0/8 drop
    }}
    chain segments {{
        type filter hook forward priority mangle; policy accept;
        iifname "{bridge}" tcp flags syn tcp option maxseg size set rt mtu
    }}
    chain to_backends {{
        type filter hook forward priority mangle; policy accept;
        meta mark & {SERVICE_MARK} != 0 ct status dnat ct mark set ct mark | {SERVICE_MARK}
        {routed_clients}
    }}
    chain neighbours {{
        type filter hook output priority filter; policy accept;
        oifname "{bridge}" icmp type redirect drop
    }}
    chain dns_prerouting {{
        type nat hook prerouting priority -101; policy accept;
        ip daddr {NAMESERVER} {to_port} 53 dnat to {gateway}:{DNS_PORT}
    }}
    chain dns_output {{
        type nat hook output priority -101; policy accept;
        ip daddr {NAMESERVER} {to_port} 53 dnat to {gateway}:{DNS_PORT}
    }}
    chain dns_input {{
        type filter hook input priority filter; policy accept;
        ip daddr {gateway} {to_port} {DNS_PORT} iifname != {{ "{bridge}", "lo" }} drop
    }}
{api}{forwarding}{tunnel}    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
{into_device}{back}        ip saddr {pods} oifname != "{bridge}" {beyond}ip daddr != 224.0.0.0/4 masquerade
    }}
}}
{encryption}{ipv6}"#
    )
}

/// The rules that leave a machine with a route to pod IPs or cluster IPs to the host firewall's forward rules. A
/// node needs none once it accepts only encrypted packets, because it then has a boundary of its own.
fn routed_client_rules(wanted: &RuleInputs, config: &NetConfig) -> String {
    let has_boundary = wanted.nodes.encryption.as_ref().is_some_and(EncryptionRules::has_boundary);
    let nodes = match &wanted.nodes.addresses {
        Some(nodes) if wanted.screens_clients && !has_boundary => nodes,
        _ => return String::new(),
    };

    let cluster = wanted.cluster.unwrap_or(config.pod_cidr);
    let not_a_node = set_of(nodes).map(|nodes| format!("ip saddr != {nodes}")).unwrap_or_default();
    let outside =
        format!("ct state new {} ip saddr != {cluster} {not_a_node}", screening::from_outside(&config.bridge));
    let mark = format!("ct mark set ct mark | {}", screening::ROUTED_MARK);

    format!("{outside} ip daddr {cluster} {mark}; {outside} meta mark & {SERVICE_MARK} != 0 {mark}")
}

/// The chains that forward the API calls of pods: `api_prerouting` for pods on the bridge, and `api_output` for pods on
/// the host network. For a pod on the host network, the kernel picks a source address that fits `service`, and `server`
/// may have no route back to it. So `api_postrouting` replaces the source address.
fn api_chains(ApiForward { service, server, .. }: ApiForward, bridge: &str) -> String {
    let to = |address: SocketAddrV4| format!("ip daddr {} tcp dport {}", address.ip(), address.port());
    let to_service = to(service);
    let to_server = to(server);
    format!(
        r#"    chain api_prerouting {{
        type nat hook prerouting priority dstnat; policy accept;
        iifname "{bridge}" {to_service} dnat to {server}
    }}
    chain api_output {{
        type nat hook output priority -100; policy accept;
        {to_service} dnat to {server}
    }}
    chain api_postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        {to_server} oifname != "lo" ct status dnat masquerade
    }}
"#
    )
}

/// The chains that forward the `hostPort`s.
fn port_chains(wanted: &RuleInputs, bridge: &str) -> String {
    let screen = if wanted.screens_clients { screening::screen_chain(bridge) } else { String::new() };
    let ports: String = wanted.forwards.iter().map(|forward| port_rules(forward, wanted, bridge)).collect();

    format!(
        "{screen}    chain ports {{
{ports}    }}
    chain prerouting {{
        type nat hook prerouting priority dstnat; policy accept;
        fib daddr type local jump ports
    }}
    chain output {{
        type nat hook output priority -100; policy accept;
        fib daddr type local jump ports
    }}
"
    )
}

fn port_rules(forward: &PortForward, wanted: &RuleInputs, bridge: &str) -> String {
    let PortForward { mapping, pod_ip } = forward;
    let address = mapping.host_ip.map_or_else(String::new, |ip| format!("ip daddr {ip} "));
    let condition = format!("        {address}{} dport {}", mapping.protocol.name(), mapping.host_port);
    let screen = match (wanted.screens_clients, wanted.policy.publishes(mapping)) {
        (false, _) => String::new(),
        (true, true) => format!("{condition} jump {}\n", screening::CHAIN),
        (true, false) => format!("{condition} {} return\n", screening::from_outside(bridge)),
    };

    format!("{screen}{condition} dnat to {pod_ip}:{}\n", mapping.port)
}

/// The name of the agent's table. A bridge's name may contain characters that nft does not allow in a table's name, so
/// these become `_`.
pub(super) fn table_name(bridge: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    format!("minipod_{}", bridge.chars().map(plain).collect::<String>())
}

/// A set for nft; `None` if it would be empty, which nft refuses.
pub(super) fn set_of(elements: impl IntoIterator<Item: ToString>) -> Option<String> {
    let elements: Vec<String> = elements.into_iter().map(|element| element.to_string()).collect();
    (!elements.is_empty()).then(|| format!("{{ {} }}", elements.join(", ")))
}

pub(super) fn nft(rules: &str) -> io::Result<()> {
    run_nft(&["-f", "-"], rules).map(drop)
}

pub(super) fn run_nft(arguments: &[&str], input: &str) -> io::Result<String> {
    run(&find_program("nft").unwrap_or_else(|| "nft".to_owned()), arguments, input)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Protocol;
    use crate::ports::tests::forward;

    fn with_peers(tunnel_peers: Vec<Ipv4Addr>) -> RuleInputs {
        RuleInputs { nodes: NodeRules { tunnel_peers, ..NodeRules::default() }, ..RuleInputs::default() }
    }

    fn config(bridge: &str) -> NetConfig {
        NetConfig::of_test(bridge, Path::new("/nowhere"), "10.244.1.0/24")
    }

    #[test]
    fn keeps_addresses_within_the_cluster() {
        let config = config("mp-0.a");
        let alone = rules(&config, &RuleInputs::default(), false);
        assert!(alone.starts_with("table ip minipod_mp_0_a\nflush table ip minipod_mp_0_a\n"), "{alone}");
        assert!(alone.contains("ip saddr 10.244.1.0/24 oifname != \"mp-0.a\" ip daddr != 224.0.0.0/4 masquerade"));
        let wanted = RuleInputs { cluster: Some("10.244.0.0/16".parse().expect("a range")), ..RuleInputs::default() };
        assert!(
            rules(&config, &wanted, false).contains("oifname != \"mp-0.a\" ip daddr != 10.244.0.0/16 ip daddr != 224")
        );
    }

    #[test]
    fn host_ports_are_forwarded_to_pods() {
        let config = config("mp0");
        let without = rules(&config, &RuleInputs::default(), true);
        let guard = "iifname \"mp0\" ip daddr 127.0.0.0/8 drop";
        assert!(!without.contains("chain ports") && without.contains(guard), "{without}");

        let forwards = vec![
            forward(Protocol::Tcp, None, 8080, "10.244.1.2", 80),
            forward(Protocol::Udp, Some("192.0.2.1"), 53, "10.244.1.3", 5353),
        ];
        let text = rules(&config, &RuleInputs { forwards, ..RuleInputs::default() }, true);

        for line in [
            "        tcp dport 8080 dnat to 10.244.1.2:80\n",
            "        ip daddr 192.0.2.1 udp dport 53 dnat to 10.244.1.3:5353\n",
            "iifname \"mp0\" ip daddr 127.0.0.0/8 drop",
            "ip saddr 127.0.0.0/8 oifname \"mp0\" masquerade",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }

    #[test]
    fn only_nodes_send_into_the_tunnel() {
        let peers = vec![Ipv4Addr::new(10, 0, 0, 7), Ipv4Addr::new(10, 0, 1, 7)];
        let text = rules(&config("mp0"), &with_peers(peers), true);
        assert!(text.contains("udp dport 7659 ip saddr != { 10.0.0.7, 10.0.1.7 } drop"), "{text}");
        assert!(
            text.contains("table ip6 minipod_mp0 {\n    chain tunnel") && text.contains("udp dport 7659 drop"),
            "{text}"
        );
        assert!(!rules(&config("mp0"), &RuleInputs::default(), true).contains("7659"));
    }

    #[test]
    fn a_repair_restores_the_rules_and_removes_no_hook() {
        crate::tests::on_a_node(|_| {
            let wanted = with_peers(vec![Ipv4Addr::new(10, 0, 0, 7)]);
            let repaired = |damage: &str| {
                nft(damage).expect(damage);
                apply(&config("mp0"), &wanted).expect("the rules");
                let listed = run_nft(&["--handle", "list", "ruleset"], "").expect("a list");
                // A table or a chain that is created again gets a new handle.
                let line =
                    |it: &str| if it.contains("{ #") { it } else { it.split('#').next().unwrap_or(it) }.to_owned();
                listed.lines().map(line).collect::<Vec<_>>()
            };
            let first = repaired("add table ip minipod_mp0 { chain guard { type filter hook input priority 7; }; }\n");
            for damage in ["flush chain ip minipod_mp0 guard\n", "add rule ip minipod_mp0 segments drop\n"] {
                assert_eq!(repaired(damage), first, "{damage}");
            }
        });
    }

    #[test]
    fn an_old_nft_must_accept_the_sample_rules() {
        let check_version = |version: &str, takes_sample: bool| {
            let sample = || if takes_sample { Ok(()) } else { Err(io::Error::other("no")) };
            check_nft(Ok(format!("nftables {version} (Name)\n")), sample).map_err(|error| error.to_string())
        };
        for (version, takes_sample) in [("v1.0.6", false), ("v1.0.10", false), ("v1.1.0", false), ("v1.0.4", true)] {
            assert_eq!(check_version(version, takes_sample), Ok(()), "{version}");
        }

        let old = "install nftables 1.0.6 or newer: version 1.0.2 refuses the rules of Services: no";
        assert_eq!(check_version("v1.0.2", false), Err(old.to_owned()));
        assert!(check_version("v0.9.8", false).is_err() && check_version("", false).is_err());

        let missing = check_nft(Err(io::Error::other("run nft: not found")), || Ok(())).expect_err("no nft");
        assert_eq!(missing.to_string(), "install nftables 1.0.6 or newer: run nft: not found");
    }

    /// Needs root. The network namespace is destroyed with the test's thread.
    #[test]
    fn the_installed_nft_accepts_the_sample_rules_without_keeping_them() {
        let test = || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("this test needs root");
            try_sample().expect("the sample");
            assert_eq!(run_nft(&["list", "tables"], "").expect("the tables"), "");
        };
        std::thread::spawn(test).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
}
