//! Lets the pods' IPv6 packets through the machine's own `FORWARD` chain, which Docker and ufw close. The agent's
//! nftables rules still decide what passes, because a packet must pass all tables.

use std::io;

use crate::programs::{find_program, run};

/// The rules that end a chain for all packets, as `ip6tables -S` begins to print them. The last one is ufw's.
const FINAL_RULES: [&str; 3] = ["-A FORWARD -j DROP", "-A FORWARD -j REJECT", "-A FORWARD -j ufw6-reject-forward"];

/// Adds the missing rules, if the chain refuses packets by default.
pub(super) fn open(bridge: &str) -> io::Result<()> {
    let Some((program, chain)) = read_chain() else { return Ok(()) };
    additions(&chain, bridge).iter().try_for_each(|command| execute(&program, command).map(drop))
}

/// Removes the rules that [`open`] has added.
pub(super) fn close(bridge: &str) -> io::Result<()> {
    let Some((program, chain)) = read_chain() else { return Ok(()) };
    for rule in rules(bridge).iter().filter(|rule| has_rule(&chain, rule)) {
        execute(&program, &format!("-D FORWARD {rule}"))?;
    }
    Ok(())
}

/// The path of ip6tables, and its listing of the chain. It cannot list a chain that was created with nft's own syntax.
fn read_chain() -> Option<(String, String)> {
    let program = find_program("ip6tables")?;
    let chain = execute(&program, "-S FORWARD").ok()?;
    Some((program, chain))
}

fn execute(program: &str, words: &str) -> io::Result<String> {
    let arguments: Vec<&str> = ["-w", "5"].into_iter().chain(words.split(' ')).collect();
    run(program, &arguments, "")
}

fn rules(bridge: &str) -> [String; 2] {
    ["-i", "-o"].map(|direction| format!("{direction} {bridge} -j ACCEPT"))
}

fn has_rule(chain: &str, rule: &str) -> bool {
    chain.lines().any(|line| line.strip_prefix("-A FORWARD ") == Some(rule))
}

/// The commands that add the missing rules after the administrator's, but before one that refuses everything.
fn additions(chain: &str, bridge: &str) -> Vec<String> {
    let mut existing = chain.lines().filter(|line| line.starts_with("-A "));
    let position = match existing.position(|line| FINAL_RULES.iter().any(|rule| line.starts_with(rule))) {
        Some(index) => format!("-I FORWARD {}", index + 1),
        None if chain.lines().any(|line| line == "-P FORWARD DROP") => "-A FORWARD".to_owned(),
        None => return Vec::new(),
    };

    rules(bridge).iter().filter(|rule| !has_rule(chain, rule)).map(|rule| format!("{position} {rule}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_added_only_to_a_chain_that_refuses_by_default() {
        for (chain, want) in [
            ("-P FORWARD ACCEPT\n-A FORWARD -i eth1 -j DROP", ""),
            ("-P FORWARD DROP", "-A FORWARD -i mp0 -j ACCEPT; -A FORWARD -o mp0 -j ACCEPT"),
            ("-P FORWARD DROP\n-A FORWARD -i mp0 -j ACCEPT", "-A FORWARD -o mp0 -j ACCEPT"),
            (
                "-P FORWARD ACCEPT\n-A FORWARD -o mp0 -j ACCEPT\n-A FORWARD -j REJECT --reject-with icmp6-no-route",
                "-I FORWARD 2 -i mp0 -j ACCEPT",
            ),
        ] {
            assert_eq!(additions(chain, "mp0").join("; "), want, "{chain}");
        }
    }
}
