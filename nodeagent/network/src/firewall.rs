//! Makes the packet rules of the pod network with `nft`, and lets the kernel forward packets of pods. If this fails
//! when the agent starts, the agent only logs a warning, because many pods never connect to another machine. But a pod
//! that requests a `hostPort` does not start without the rule for it.

use std::fs;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::process::{Command, Stdio};

use super::ports::PortForward;
use super::{Cidr, NetConfig};

const IP_FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
/// This file exists only if the kernel has IPv6.
const IPV6: &str = "/proc/net/if_inet6";
/// The directories of `nft` and `iptables`. The `PATH` that a minimal init process sets may lack them.
const PROGRAM_DIRS: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];

/// The nameserver in the pods' resolv.conf. No interface has this link-local address: a NAT rule redirects its queries
/// to [`DNS_PORT`].
pub const NAMESERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 76, 53);
/// The port of the node's DNS server, at the bridge's address. The port is not 53, because another program of the
/// machine may listen on port 53 there.
pub const DNS_PORT: u16 = 7653;
/// The suffixes of the names of the nftables tables for Services and NetworkPolicies.
pub(super) const SERVICES: &str = "_services";
pub(super) const POLICIES: &str = "_policies";

/// A forwarding rule: pods call the API at a fixed address, and the node passes these connections to one API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiForward {
    /// The address that pods call.
    pub service: SocketAddrV4,
    /// The secure port of the API server.
    pub server: SocketAddrV4,
}

/// The inputs of the packet rules.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleInputs {
    /// The CIDR of all pods in the cluster.
    pub(super) cluster: Option<Cidr>,
    /// The ports of the node that are forwarded to pods.
    pub(super) forwards: Vec<PortForward>,
    /// The nodes that may send through the tunnel, the VXLAN device that carries packets of pods between nodes.
    pub(super) peers: Vec<Ipv4Addr>,
    /// Where the node forwards the API calls of pods.
    pub(super) api: Option<ApiForward>,
}

/// Turns on forwarding and masquerade for the pods of this node.
pub(super) fn enable(config: &NetConfig, wanted: &RuleInputs) {
    enable_forwarding(config);
    if let Err(error) = apply(config, wanted) {
        tracing::warn!(%error, "no masquerade: other hosts must know the way to the pod network");
    }
}

/// Makes the machine forward packets of pods.
pub(super) fn enable_forwarding(config: &NetConfig) {
    if let Err(error) = enable_ip_forward() {
        tracing::warn!(%error, "no IPv4 forwarding: pods reach only this node");
    }
    if let Err(error) = accept_in_forward_chain(&config.bridge).and_then(|()| accept_dns(&config.bridge, true)) {
        tracing::warn!(%error, "the machine's own rules may drop what pods send beyond their node");
    }
}

/// Replaces the agent's packet rules by those for `wanted`.
///
/// # Errors
/// An error of nft. The old rules stay then.
pub(super) fn apply(config: &NetConfig, wanted: &RuleInputs) -> io::Result<()> {
    nft(&rules(config, wanted, Path::new(IPV6).exists()))?;
    // The rules must exist first: without their chain `guard`, `route_localnet` would open the node's 127.0.0.1 to
    // pods.
    let is_api_local = wanted.api.is_some_and(|api| api.server.ip().is_loopback());
    route_localnet(&config.bridge, is_api_local || !wanted.forwards.is_empty());
    Ok(())
}

/// Whether a table of the agent exists. The table can vanish, because a firewall service deletes the rules of all
/// programs when it reloads its own.
///
/// # Errors
/// An error of nft.
pub(super) fn table_exists(table: &str) -> io::Result<bool> {
    let ours = format!("table ip {table}");
    Ok(run_nft(&["list", "tables"], "")?.lines().any(|line| line == ours))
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
        Err(error) if is_needed => tracing::warn!(file, %error, "hostPorts do not answer on 127.0.0.1"),
        Err(error) => tracing::warn!(file, %error, "a packet rule alone keeps pods from the node's 127.0.0.1"),
        Ok(()) => {}
    }
}

/// Accepts packets of pods in the machine's own FORWARD chain, if that chain drops packets by default. Docker and ufw
/// set this policy. An accepting rule in the agent's own table would not help, because a packet must pass all tables.
/// The agent's rules come last, after those of the machine's administrator.
fn accept_in_forward_chain(bridge: &str) -> io::Result<()> {
    edit_forward_chain("-A", bridge, |chain| if chain.drops_by_default() { chain.missing(bridge) } else { Vec::new() })
}

/// Lets the DNS queries of pods through the machine's own INPUT chain if that chain drops packets by default, as with
/// ufw. If `is_wanted` is false, removes these rules instead.
fn accept_dns(bridge: &str, is_wanted: bool) -> io::Result<()> {
    let Some(iptables) = find_program("iptables") else { return Ok(()) };
    let iptables = |words: &str| run(&iptables, &format!("-w 5 {words}").split(' ').collect::<Vec<_>>(), "");
    let chain = iptables("-S INPUT")?;
    let has = |wanted: &str| chain.lines().any(|line| line == wanted);
    for protocol in ["udp", "tcp"] {
        let rule = format!("INPUT -i {bridge} -p {protocol} -m {protocol} --dport {DNS_PORT} -j ACCEPT");
        match (is_wanted, has(&format!("-A {rule}"))) {
            (true, false) if has("-P INPUT DROP") => iptables(&format!("-A {rule}"))?,
            (false, true) => iptables(&format!("-D {rule}"))?,
            _ => continue,
        };
    }
    Ok(())
}

/// Removes the rules that [`accept_in_forward_chain`] has made.
fn remove_from_forward_chain(bridge: &str) -> io::Result<()> {
    edit_forward_chain("-D", bridge, |chain| chain.present(bridge))
}

/// Adds (`-A`) or deletes (`-D`) rules in the machine's FORWARD chain. `choose` gets the present chain and returns the
/// options (see [`ForwardChain::DIRECTIONS`]) of the rules to add or delete.
fn edit_forward_chain(
    action: &str,
    bridge: &str,
    choose: impl Fn(&ForwardChain) -> Vec<&'static str>,
) -> io::Result<()> {
    let Some(iptables) = find_program("iptables") else { return Ok(()) };
    let iptables = |rule: &[&str]| run(&iptables, &[&["-w", "5"], rule].concat(), "");
    for side in choose(&ForwardChain(iptables(&["-S", "FORWARD"])?)) {
        iptables(&[action, "FORWARD", side, bridge, "-j", "ACCEPT"])?;
    }
    Ok(())
}

/// The machine's own FORWARD chain, as iptables prints it.
struct ForwardChain(String);

impl ForwardChain {
    /// The options of iptables that match packets from the bridge and packets to the bridge.
    const DIRECTIONS: [&str; 2] = ["-i", "-o"];

    fn drops_by_default(&self) -> bool {
        self.0.lines().any(|line| line == "-P FORWARD DROP")
    }

    fn accepts(&self, side: &str, bridge: &str) -> bool {
        self.0.lines().any(|line| line == format!("-A FORWARD {side} {bridge} -j ACCEPT"))
    }

    fn present(&self, bridge: &str) -> Vec<&'static str> {
        Self::DIRECTIONS.into_iter().filter(|side| self.accepts(side, bridge)).collect()
    }

    fn missing(&self, bridge: &str) -> Vec<&'static str> {
        Self::DIRECTIONS.into_iter().filter(|side| !self.accepts(side, bridge)).collect()
    }
}

/// Removes the agent's rules.
pub(super) fn disable(bridge: &str) {
    let name = table_name(bridge);
    let tables = ["", SERVICES, POLICIES].map(|end| delete_table(&format!("{name}{end}")));
    let removed = nft(&(tables.concat() + &delete_ipv6_table(&name, Path::new(IPV6).exists())));
    if let Err(error) =
        removed.and_then(|()| remove_from_forward_chain(bridge)).and_then(|()| accept_dns(bridge, false))
    {
        tracing::debug!(%error, "packet rules are not removed");
    }
}

/// The commands for nft that remove a table. The first command creates the table if it is missing, so that the deletion
/// cannot fail.
pub(super) fn delete_table(table: &str) -> String {
    format!("table ip {table}\ndelete table ip {table}\n")
}

/// The commands for nft that remove the agent's IPv6 table.
fn delete_ipv6_table(table: &str, has_ipv6: bool) -> String {
    if has_ipv6 { format!("table ip6 {table}\ndelete table ip6 {table}\n") } else { String::new() }
}

/// The agent's rules, as input for nft. They are one table, which nft replaces as a whole in one transaction.
///
/// Chain `ports`: forwards the ports of the node, for packets from any sender. The pod must send its answers back
/// through the node, which restores the original addresses. So connections from the node's own 127.0.0.1, and from a
/// pod to a port of its own node, get the bridge's address as their source (chain `postrouting`).
///
/// Chain `guard`: keeps pods away from programs that listen only on the node's 127.0.0.1.
///
/// Chain `segments`: lowers the segment size that a pod announces in TCP's first packet. A pod knows only the MTU of
/// its own link, and the machine's link may have a smaller one, as in many clouds. Larger packets would be lost without
/// notice (RFC 2923).
///
/// Chain `neighbours`: drops the ICMP redirects with which the kernel would tell a pod to reach another pod of the node
/// directly. Answers would then bypass the rules of Services.
///
/// Chains `dns_*`: pass the queries of pods to the node's DNS server, and block other machines from using that server.
///
/// Chain `tunnel`: accepts packets to the tunnel's port only from nodes. Any other sender could send packets into the
/// pod network under a false address.
fn rules(config: &NetConfig, wanted: &RuleInputs, has_ipv6: bool) -> String {
    let RuleInputs { cluster, forwards, peers, api } = wanted;
    let api = api.map(|api| api_chains(api, &config.bridge)).unwrap_or_default();
    let (bridge, pods, table) = (&config.bridge, config.pod_cidr, table_name(&config.bridge));
    let beyond = cluster.map_or_else(String::new, |cidr| format!("ip daddr != {cidr} "));
    let ports: String = forwards.iter().map(port_rule).collect();
    let forwarding = if forwards.is_empty() {
        String::new()
    } else {
        format!(
            r#"    chain ports {{
{ports}    }}
    chain prerouting {{
        type nat hook prerouting priority dstnat; policy accept;
        fib daddr type local jump ports
    }}
    chain output {{
        type nat hook output priority -100; policy accept;
        fib daddr type local jump ports
    }}
"#
        )
    };
    let back = if forwards.is_empty() {
        String::new()
    } else {
        format!(
            r#"        ip saddr 127.0.0.0/8 oifname "{bridge}" masquerade
        ip saddr {pods} oifname "{bridge}" ct status dnat masquerade
"#
        )
    };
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
    let (mut tunnel, mut ipv6) = (String::new(), delete_ipv6_table(&table, has_ipv6));
    if !peers.is_empty() {
        let peers: Vec<String> = peers.iter().map(Ipv4Addr::to_string).collect();
        tunnel = guard(&format!("ip saddr != {{ {} }} ", peers.join(", ")));
        if has_ipv6 {
            ipv6 = format!("{ipv6}table ip6 {table} {{\n{}}}\n", guard(""));
        }
    }
    format!(
        r#"table ip {table}
delete table ip {table}
table ip {table} {{
    chain guard {{
        type filter hook prerouting priority raw; policy accept;
        iifname "{bridge}" ip daddr 127.0.0.0/8 drop
    }}
    chain segments {{
        type filter hook forward priority mangle; policy accept;
        iifname "{bridge}" tcp flags syn tcp option maxseg size set rt mtu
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
{back}        ip saddr {pods} oifname != "{bridge}" {beyond}ip daddr != 224.0.0.0/4 masquerade
    }}
}}
{ipv6}"#
    )
}

/// The chains that forward the API calls of pods: `api_prerouting` for pods on the bridge, and `api_output` for pods in
/// the node's network. For a pod in the node's network, the kernel picks a source address that fits `service`, and
/// `server` may have no route back to it. So `api_postrouting` replaces the source address.
fn api_chains(ApiForward { service, server }: ApiForward, bridge: &str) -> String {
    let to = |address: SocketAddrV4| format!("ip daddr {} tcp dport {}", address.ip(), address.port());
    let (to_service, to_server) = (to(service), to(server));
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

fn port_rule(forward: &PortForward) -> String {
    let PortForward { mapping, pod_ip } = forward;
    let address = mapping.host_ip.map_or_else(String::new, |ip| format!("ip daddr {ip} "));
    let protocol = mapping.protocol.name();
    format!("        {address}{protocol} dport {} dnat to {pod_ip}:{}\n", mapping.host_port, mapping.port)
}

/// The name of the agent's table. A bridge's name may contain characters that nft does not allow in a table's name, so
/// these become `_`.
pub(super) fn table_name(bridge: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    format!("minipod_{}", bridge.chars().map(plain).collect::<String>())
}

fn enable_ip_forward() -> io::Result<()> {
    if fs::read_to_string(IP_FORWARD)?.trim() == "1" {
        return Ok(());
    }
    fs::write(IP_FORWARD, "1")
}

pub(super) fn nft(rules: &str) -> io::Result<()> {
    run_nft(&["-f", "-"], rules).map(drop)
}

fn run_nft(arguments: &[&str], input: &str) -> io::Result<String> {
    run(&find_program("nft").unwrap_or_else(|| "nft".to_owned()), arguments, input)
}

fn find_program(name: &str) -> Option<String> {
    PROGRAM_DIRS.into_iter().map(|dir| format!("{dir}/{name}")).find(|path| fs::metadata(path).is_ok())
}

/// Runs a program and returns its output. An error has the first line that the program wrote to stderr.
fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| io::Error::new(e.kind(), format!("run {program}: {e}")))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program ends early, its own error message says more than the broken pipe here.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let complaint = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program}: {}", complaint.lines().next().unwrap_or("failed without a word"))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Protocol;
    use crate::ports::tests::forward;

    fn config(bridge: &str) -> NetConfig {
        NetConfig::of_test(bridge, Path::new("/nowhere"), "10.244.1.0/24")
    }

    #[test]
    fn keeps_addresses_within_the_cluster() {
        let config = config("mp-0.a");
        let alone = rules(&config, &RuleInputs::default(), false);
        assert!(alone.starts_with("table ip minipod_mp_0_a\ndelete table ip minipod_mp_0_a\n"), "{alone}");
        assert!(alone.contains("ip saddr 10.244.1.0/24 oifname != \"mp-0.a\" ip daddr != 224.0.0.0/4 masquerade"));
        let wanted = RuleInputs { cluster: Some("10.244.0.0/16".parse().expect("a range")), ..RuleInputs::default() };
        assert!(
            rules(&config, &wanted, false).contains("oifname != \"mp-0.a\" ip daddr != 10.244.0.0/16 ip daddr != 224")
        );
    }

    #[test]
    fn ports_of_the_node_lead_to_pods() {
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
        let text = rules(&config("mp0"), &RuleInputs { peers, ..RuleInputs::default() }, true);
        assert!(text.contains("udp dport 7659 ip saddr != { 10.0.0.7, 10.0.1.7 } drop"), "{text}");
        assert!(
            text.contains("table ip6 minipod_mp0 {\n    chain tunnel") && text.contains("udp dport 7659 drop"),
            "{text}"
        );
        assert!(!rules(&config("mp0"), &RuleInputs::default(), true).contains("7659"));
    }

    #[test]
    fn the_machines_own_rules_are_read() {
        let chain = |text: &str| ForwardChain(text.to_owned());
        assert!(!chain("-P FORWARD ACCEPT\n").drops_by_default());
        let closed = chain("-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i mp0 -j ACCEPT\n");
        assert!(closed.drops_by_default());
        assert_eq!((closed.present("mp0"), closed.missing("mp0")), (vec!["-i"], vec!["-o"]));
        assert_eq!((closed.present("mp"), closed.missing("mp")), (vec![], vec!["-i", "-o"]), "another bridge");
    }
}
