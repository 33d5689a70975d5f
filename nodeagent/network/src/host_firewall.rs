//! Lets the packets of pods and Services through the machine's own iptables chains, if these drop packets by default.
//! Docker and ufw set this policy.
//!
//! An accepting rule in the agent's own table would not help, because a packet must pass all tables. The agent's rules
//! come last in each chain, after those of the machine's administrator.

use std::io;

use crate::programs::{find_program, run};

/// The packet mark bit with which the nftables table for Services marks the first packet of a connection to a backend.
/// The agent copies it to the connection's mark, which all later packets of both directions have too.
pub(super) const SERVICE_MARK: u32 = 0x4000;
/// The UDP port on which node agents negotiate WireGuard paths (see `encryption/paths/hello.rs`). Only root may send
/// from a port below 1024, and the C library assigns those from 512 upwards at random.
pub(super) const HELLO_PORT: u16 = 276;

/// Rules for the host's chains, each as `iptables -S` prints it after the chain's name.
pub(super) type HostRules = [(&'static str, Vec<String>); 2];

/// The rules for the WireGuard device. A relay node forwards packets for other nodes, and the nodes probe their paths.
pub(super) fn for_encryption() -> HostRules {
    let hellos = format!("-i mpw+ -p udp -m udp --dport {HELLO_PORT} -j ACCEPT");
    let echoes = "-i mpw+ -p icmp -j ACCEPT".to_owned();
    [("FORWARD", vec!["-i mpw+ -o mpw+ -j ACCEPT".to_owned()]), ("INPUT", vec![hellos, echoes])]
}

/// The rules for pods and Services.
pub(super) fn for_pods(bridge: &str, dns_port: u16) -> HostRules {
    let forward = vec![
        format!("-i {bridge} -j ACCEPT"),
        format!("-o {bridge} -j ACCEPT"),
        // A connection from another machine to a backend on another node never touches the bridge.
        format!("-m connmark --mark {SERVICE_MARK:#x}/{SERVICE_MARK:#x} -j ACCEPT"),
    ];
    let dns = |protocol| format!("-i {bridge} -p {protocol} -m {protocol} --dport {dns_port} -j ACCEPT");
    [("FORWARD", forward), ("INPUT", vec![dns("udp"), dns("tcp")])]
}

/// Adds the missing rules to each chain that drops packets by default.
///
/// # Errors
/// When such a chain rejects a rule. A chain that iptables cannot read is not an error: nft's own syntax was used to
/// create it.
pub(super) fn add(rules: HostRules) -> io::Result<()> {
    let Some(iptables) = Iptables::find() else { return Ok(()) };
    for (name, rules) in rules {
        match iptables.chain(name) {
            Ok(chain) if chain.drops_by_default() => {
                for rule in rules.iter().filter(|rule| !chain.has(rule)) {
                    iptables.run(&format!("-A {name} {rule}"))?;
                }
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, chain = name, "the machine's own rules may drop packets of pods"),
        }
    }

    Ok(())
}

/// Removes the rules that [`add`] has created.
pub(super) fn remove(rules: HostRules) -> io::Result<()> {
    let Some(iptables) = Iptables::find() else { return Ok(()) };
    for (name, rules) in rules {
        let chain = iptables.chain(name)?;
        for rule in rules.iter().filter(|rule| chain.has(rule)) {
            iptables.run(&format!("-D {name} {rule}"))?;
        }
    }
    Ok(())
}

/// The path to the `iptables` binary.
struct Iptables(String);

impl Iptables {
    fn find() -> Option<Self> {
        find_program("iptables").map(Self)
    }

    /// `words` is split at spaces. No argument contains one, because bridge names cannot.
    fn run(&self, words: &str) -> io::Result<String> {
        let arguments: Vec<&str> = ["-w", "5"].into_iter().chain(words.split(' ')).collect();
        run(&self.0, &arguments, "")
    }

    fn chain(&self, name: &'static str) -> io::Result<Chain> {
        Ok(Chain { name, text: self.run(&format!("-S {name}"))? })
    }
}

/// A host chain, as iptables prints it.
struct Chain {
    name: &'static str,
    text: String,
}

impl Chain {
    fn drops_by_default(&self) -> bool {
        self.text.lines().any(|line| line == format!("-P {} DROP", self.name))
    }

    fn has(&self, rule: &str) -> bool {
        self.text.lines().any(|line| line == format!("-A {} {rule}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_firewall_rules_are_parsed() {
        let chain = |text: &str| Chain { name: "FORWARD", text: text.to_owned() };
        assert!(!chain("-P FORWARD ACCEPT\n").drops_by_default());
        let closed = chain("-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i mp0 -j ACCEPT\n");
        assert!(closed.drops_by_default());
        let present = |bridge| for_pods(bridge, 7653)[0].1.iter().map(|rule| closed.has(rule)).collect::<Vec<_>>();
        assert_eq!(present("mp0"), [true, false, false]);
        assert_eq!(present("mp"), [false, false, false], "another bridge");
    }
}
