//! Lets the packets of pods and Services through the machine's own iptables chains, if these drop packets by default:
//! by their policy, as with Docker and ufw, or by a *catch-all* rule, which drops or rejects whatever reaches it.
//!
//! An accepting rule in the agent's own table would not help, because a packet must pass all tables. The agent's rules
//! come last in each chain, or directly before the catch-all rule. So the administrator's other rules come first.
//!
//! `detection.rs` finds the firewalls that the agent does not edit.

pub(crate) mod detection;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddrV4;

use crate::programs::{find_program, run};
use crate::routes::tunnel_name;
use crate::screening::{self, ADMITTED_MARK, ROUTED_MARK};

/// The packet mark bit with which the nftables table for Services marks the first packet of a connection to a backend.
/// The agent copies it to the connection's mark, which all later packets of both directions have too.
pub(super) const SERVICE_MARK: u32 = 0x4000;
/// The UDP port on which node agents negotiate WireGuard paths (see `encryption/paths/hello.rs`). Only root may send
/// from a port below 1024, and the C library assigns those from 512 upwards at random.
pub(super) const HELLO_PORT: u16 = 276;

const FORWARD: &str = "FORWARD";
const INPUT: &str = "INPUT";
const OUTPUT: &str = "OUTPUT";
const CHAINS: [&str; 3] = [FORWARD, INPUT, OUTPUT];

/// One of the agent's rules in a host chain.
#[derive(Debug, Clone)]
pub(super) struct HostRule {
    chain: &'static str,
    /// As `iptables -S` prints it after the chain's name.
    text: String,
    placement: Placement,
}

/// The chains that get a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// Those with a DROP policy, and those with a catch-all rule.
    Both,
    /// Only those with a DROP policy. The rule admits other machines, which a catch-all rule keeps out.
    Policy,
    /// Only those with a catch-all rule.
    CatchAll,
}

impl HostRule {
    fn new(chain: &'static str, placement: Placement, conditions: &str) -> Self {
        Self { chain, text: format!("{conditions} -j ACCEPT"), placement }
    }
}

/// The rules for the WireGuard device. A relay node forwards packets for other nodes, and the nodes probe their paths.
pub(super) fn for_encryption() -> Vec<HostRule> {
    vec![
        HostRule::new(FORWARD, Placement::Both, "-i mpw+ -o mpw+"),
        HostRule::new(INPUT, Placement::Both, &format!("-i mpw+ -p udp -m udp --dport {HELLO_PORT}")),
        HostRule::new(INPUT, Placement::Both, "-i mpw+ -p icmp"),
    ]
}

/// The rules for pods.
pub(super) fn for_pods(bridge: &str, dns_port: u16) -> Vec<HostRule> {
    let forward = |placement, conditions: String| HostRule::new(FORWARD, placement, &conditions);
    let dns = |protocol| format!("-i {bridge} -p {protocol} -m {protocol} --dport {dns_port}");
    vec![
        forward(Placement::Both, format!("-i {bridge}")),
        forward(Placement::CatchAll, format!("-o {bridge} -m conntrack --ctstate RELATED,ESTABLISHED")),
        // Only nodes can send through these two devices.
        forward(Placement::CatchAll, format!("-i mpw+ -o {bridge}")),
        forward(Placement::CatchAll, format!("-i {} -o {bridge}", tunnel_name(bridge))),
        HostRule::new(INPUT, Placement::Both, &dns("udp")),
        HostRule::new(INPUT, Placement::Both, &dns("tcp")),
    ]
}

/// The rules for connections from other machines. One to a backend on another node never touches the bridge.
///
/// With [screening](crate::screening), they accept what the firewall has admitted as an incoming connection. They leave
/// a connection to an address that the machine does not have to the administrator's rules.
pub(super) fn for_published_ports(bridge: &str, screens_clients: bool) -> Vec<HostRule> {
    let marked = |bits: u32, mask: u32| format!("-m connmark --mark {bits:#x}/{mask:#x}");
    let by_policy = |conditions: String| HostRule::new(FORWARD, Placement::Policy, &conditions);
    if !screens_clients {
        return vec![by_policy(format!("-o {bridge}")), by_policy(marked(SERVICE_MARK, SERVICE_MARK))];
    }

    let [sender, receiver] = screening::link_names(bridge);
    vec![
        by_policy(format!("-o {bridge} {}", marked(0, ROUTED_MARK))),
        by_policy(marked(SERVICE_MARK, SERVICE_MARK | ROUTED_MARK)),
        by_policy(format!("{} -m conntrack --ctstate RELATED,ESTABLISHED", marked(ROUTED_MARK, ROUTED_MARK))),
        HostRule::new(FORWARD, Placement::Both, &marked(ADMITTED_MARK, ADMITTED_MARK)),
        HostRule::new(OUTPUT, Placement::Both, &format!("-o {sender}")),
        // A backend may be on the host network.
        HostRule::new(INPUT, Placement::Both, &format!("-i {receiver}")),
    ]
}

/// The rule for an API server on this machine. It admits only the connections that pods open to `service`, the API's
/// cluster IP.
pub(super) fn for_api(bridge: &str, service: SocketAddrV4) -> HostRule {
    let conditions = format!("{} {} --ctorigdstport {}", api_rule_start(bridge), service.ip(), service.port());
    HostRule::new(INPUT, Placement::Both, &conditions)
}

fn api_rule_start(bridge: &str) -> String {
    format!("-i {bridge} -p tcp -m conntrack --ctstate DNAT --ctorigdst")
}

/// Adds the missing rules to each chain that drops packets by default.
///
/// # Errors
/// When such a chain rejects a rule. A chain that iptables cannot read is not an error: nft's own syntax was used to
/// create it.
pub(super) fn add(rules: &[HostRule]) -> io::Result<()> {
    replace(&[], rules)
}

/// Like [`add`], and then removes the `obsolete` rules from the chains to which [`add`] would have added them.
pub(super) fn replace(obsolete: &[HostRule], rules: &[HostRule]) -> io::Result<()> {
    let Some(iptables) = Iptables::find() else { return Ok(()) };
    let table = iptables.filter_table();
    for command in CHAINS.into_iter().flat_map(|chain| table.additions(chain, rules)) {
        iptables.run(&command)?;
    }

    for HostRule { chain, text, .. } in obsolete {
        if table.has_drop_policy(chain)
            && table.catch_all(chain).is_none()
            && table.rules(chain).any(|rule| rule == text)
        {
            iptables.run(&format!("-D {chain} {text}"))?;
        }
    }

    Ok(())
}

/// Removes the rules that [`add`] has created.
pub(super) fn remove(rules: &[HostRule]) -> io::Result<()> {
    remove_matching(|chain, text| rules.iter().any(|rule| rule.chain == chain && rule.text == text))
}

/// Removes the rules of [`for_api`], whatever their address.
pub(super) fn remove_for_api(bridge: &str) -> io::Result<()> {
    let start = api_rule_start(bridge);
    remove_matching(|chain, text| chain == INPUT && text.starts_with(&start) && text.ends_with(" -j ACCEPT"))
}

fn remove_matching(is_selected: impl Fn(&str, &str) -> bool) -> io::Result<()> {
    let Some(iptables) = Iptables::find() else { return Ok(()) };
    let table = iptables.filter_table();
    for chain in CHAINS {
        for rule in table.rules(chain).filter(|rule| is_selected(chain, rule)) {
            iptables.run(&format!("-D {chain} {rule}"))?;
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

    /// The whole table, or else those of its main chains that iptables can read.
    fn filter_table(&self) -> FilterTable {
        FilterTable(self.run("-S").unwrap_or_else(|error| {
            tracing::debug!(%error, "the machine's own rules may drop packets of pods");
            CHAINS.iter().filter_map(|chain| self.run(&format!("-S {chain}")).ok()).collect()
        }))
    }
}

/// The host's `filter` table, as `iptables -S` prints it.
#[derive(Debug, Default)]
struct FilterTable(String);

impl FilterTable {
    /// The rules of a chain, each without the chain's name.
    fn rules<'a>(&'a self, chain: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.lines().filter_map(move |line| line.strip_prefix("-A ")?.strip_prefix(chain)?.strip_prefix(' '))
    }

    fn has_chain(&self, chain: &str) -> bool {
        self.0.lines().any(|line| line.strip_prefix("-N ") == Some(chain))
    }

    fn has_drop_policy(&self, chain: &str) -> bool {
        self.0.lines().any(|line| line == format!("-P {chain} DROP"))
    }

    /// The index of a chain's first catch-all rule. A jump counts if its target has no other rules, as in ufw. The
    /// agent's rules would otherwise overtake those.
    fn catch_all(&self, chain: &str) -> Option<usize> {
        let drops_all = |rule: &str| unconditional_target(rule).is_some_and(is_drop);
        self.rules(chain).position(|rule| {
            let first_of_target = unconditional_target(rule)
                .and_then(|target| self.rules(target).find(|rule| target_of(rule) != Some("LOG")));
            drops_all(rule) || first_of_target.is_some_and(drops_all)
        })
    }

    /// The iptables commands that add the missing rules to a chain.
    fn additions(&self, chain: &str, wanted: &[HostRule]) -> Vec<String> {
        let existing: Vec<&str> = self.rules(chain).collect();
        let catch_all = self.catch_all(chain);
        let has_drop_policy = self.has_drop_policy(chain);

        let mut commands = Vec::new();
        let mut inserted = 0;
        for HostRule { text, placement, .. } in wanted.iter().filter(|rule| rule.chain == chain) {
            let index = existing.iter().position(|rule| rule == text);
            match catch_all {
                Some(end) if *placement != Placement::Policy && index.is_none_or(|index| index > end) => {
                    inserted += 1;
                    commands.push(format!("-I {chain} {} {text}", end + inserted));
                }
                None if has_drop_policy && *placement != Placement::CatchAll && index.is_none() => {
                    commands.push(format!("-A {chain} {text}"));
                }
                _ => {}
            }
        }

        commands
    }
}

fn is_drop(target: &str) -> bool {
    matches!(target, "DROP" | "REJECT")
}

/// The verdict of a rule, or the chain to which it jumps.
fn target_of(rule: &str) -> Option<&str> {
    rule.split(' ').skip_while(|word| !matches!(*word, "-j" | "-g")).nth(1)
}

/// As [`target_of`], for a rule without conditions.
fn unconditional_target(rule: &str) -> Option<&str> {
    let rule = match rule.strip_prefix("-m comment --comment ") {
        Some(quoted) if quoted.starts_with('"') => {
            quoted.split_once("\" -").map(|(comment, _)| &quoted[comment.len() + 2..])?
        }
        Some(word) => word.split_once(' ')?.1,
        None => rule,
    };
    rule.strip_prefix("-j ")?.split(' ').next()
}
