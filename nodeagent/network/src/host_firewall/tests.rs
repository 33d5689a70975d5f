//! Tests where the agent's rules go in the host's chains, and which firewall is named.

use super::detection::{Hook, HostFirewalls, Opening};
use super::*;

const UFW_REJECT: &str = "-P FORWARD DROP; -N ufw-user-input; -A FORWARD -j ufw-before; -A FORWARD -j ufw-reject; \
                          -A ufw-before -s 192.0.2.1/32 -j DROP; -A ufw-reject -j REJECT --reject-with tcp-reset";

fn table(lines: &str) -> FilterTable {
    FilterTable(lines.replace("; ", "\n"))
}

#[test]
fn rules_go_after_the_administrators_and_before_a_catch_all() {
    let rules = [(Placement::Both, "-i b"), (Placement::Policy, "-o b"), (Placement::CatchAll, "-i w")]
        .map(|(placement, conditions)| HostRule::new(FORWARD, placement, conditions));
    for (existing, want) in [
        ("-P FORWARD ACCEPT", ""),
        ("-P FORWARD ACCEPT; -A FORWARD -s 192.0.2.1/32 -j DROP", ""),
        ("-P FORWARD DROP; -A FORWARD -j DOCKER-USER", "-A -i b; -A -o b"),
        ("-P FORWARD DROP; -A FORWARD -i b -j ACCEPT; -A FORWARD -o b2 -j ACCEPT", "-A -o b"),
        ("-A FORWARD -p tcp -j DROP; -A FORWARD -j REJECT --reject-with tcp-reset", "-I 2 -i b; -I 3 -i w"),
        ("-A FORWARD -i b -j ACCEPT; -A FORWARD -j DROP", "-I 2 -i w"),
        ("-A FORWARD -j DROP; -A FORWARD -i b -j ACCEPT", "-I 1 -i b; -I 2 -i w"),
        ("-A FORWARD -m comment --comment \"the rest\" -j DROP", "-I 1 -i b; -I 2 -i w"),
        ("-A FORWARD -m comment --comment rest -j DROP", "-I 1 -i b; -I 2 -i w"),
        ("-A FORWARD -m comment --comment \"a b\" -m tcp --dport 1 -j DROP", ""),
        (UFW_REJECT, "-I 2 -i b; -I 3 -i w"),
        ("-A FORWARD -j own; -A own -j LOG; -A own -j DROP", "-I 1 -i b; -I 2 -i w"),
        ("-A FORWARD -j own; -A own -i b -p tcp -j DROP; -A own -j DROP", ""),
        ("-A FORWARD2 -j DROP; -A INPUT -j DROP", ""),
    ] {
        let commands = table(existing).additions(FORWARD, &rules).join("; ");
        assert_eq!(commands.replace(" FORWARD", "").replace(" -j ACCEPT", ""), want, "{existing}");
    }
}

/// The listing of a table with one base chain for each hook.
fn nft_table(name: &str, policy: &str, rule: &str) -> String {
    let chain = |hook| format!("chain {hook} {{\ntype filter hook {hook} priority 0; policy {policy};\n{rule}\n}}\n");
    format!("table {name} {{\n{}{}}}\n", chain("input"), chain("forward"))
}

#[test]
fn the_firewall_that_blocks_by_default_is_the_suspect() {
    let docker = "-P FORWARD DROP; -N DOCKER; -A FORWARD -j DOCKER; -A DOCKER -o docker0 -j DROP";
    let ufw = format!("-P INPUT DROP; {UFW_REJECT}");
    let nftables = "nftables (table inet own, chain forward)";
    for (iptables, nft, name, suspect) in [
        ("-P INPUT ACCEPT", nft_table("ip minipod_b", "accept", "drop"), "", ""),
        ("", nft_table("ip6 own", "drop", ""), "", ""),
        ("", nft_table("inet own", "accept", "tcp dport 22 accept"), "", ""),
        (docker, String::new(), "", "iptables"),
        ("-A INPUT -p tcp -j REJECT", String::new(), "iptables", ""),
        (&ufw, String::new(), "ufw+forward", "ufw"),
        (&format!("{ufw}; -A FORWARD -o b -j ACCEPT"), String::new(), "ufw+forward", "ufw"),
        (&format!("{ufw}; -A ufw-before -o b -j ACCEPT"), String::new(), "ufw", "ufw"),
        ("-P INPUT DROP; -P FORWARD DROP; -N ufw-user-input", String::new(), "ufw", "ufw"),
        ("-A FORWARD -j DROP", String::new(), "iptables+forward", "iptables"),
        ("", nft_table("inet own", "drop", "ct status dnat accept"), "nftables", nftables),
        (&ufw, nft_table("inet own", "drop", ""), "ufw+forward", nftables),
        (docker, nft_table("inet firewalld", "accept", ""), "firewalld", "firewalld"),
        (docker, nft_table("inet own", "accept", "counter packets 1 bytes 9 reject"), "nftables+forward", nftables),
        (docker, nft_table("inet own", "accept", "udp dport 1 drop"), "nftables", &format!("iptables or {nftables}")),
    ] {
        let firewalls = HostFirewalls::read(&table(iptables), |_| nft.clone(), "b");
        let cluster = "10.42.0.0/16".parse().expect("a range");
        let found = firewalls.suspect(&[Hook::Forward], Opening::Pods { bridge: "b", cluster, api_port: None });
        let summary = firewalls.summary();
        let shown = summary.name.to_owned() + if summary.filters_forwarded_ports { "+forward" } else { "" };
        assert_eq!((shown.as_str(), found.cause.as_str()), (name, suspect), "{iptables} {nft}");
    }
}

#[test]
fn a_closed_port_has_its_own_fix() {
    let firewalls = HostFirewalls::read(&table("-P INPUT DROP; -N ufw-user-input"), |_| String::new(), "b");
    assert_eq!(firewalls.suspect(&[Hook::Input], Opening::Port(7657)).fix, "run `ufw prepend allow 7657/udp`");
}
