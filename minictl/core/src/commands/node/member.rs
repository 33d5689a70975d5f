//! Finds the datastore member on the machine that `node remove` removes. No I/O.
//!
//! The name is not enough: a machine's node and member can have different names. So the addresses decide, and the user
//! resolves ambiguous cases.

use std::net::IpAddr;

use minipod_identity::rbac::shell_quote;
use minipod_proto::Resource;
use minipod_proto::v1::{Node, StoreMember};
use minipod_store::members::host_and_port;

use crate::error::CliError;
use crate::members::is_responsive;
use crate::view::text;

/// The machine that a node runs on.
pub struct Machine<'a> {
    name: &'a str,
    address: Option<IpAddr>,
    is_ready: bool,
}

impl<'a> Machine<'a> {
    pub fn of(node: &'a Node) -> Self {
        let address = node.address("InternalIP").and_then(|address| address.parse::<IpAddr>().ok());

        Machine { name: node.name(), address: address.filter(|ip| !ip.is_loopback()), is_ready: node.is_ready() }
    }

    /// Whether the other members reach the member at the node's address.
    fn hosts(&self, member: &StoreMember) -> bool {
        member.peer_urls.iter().filter_map(|url| host_and_port(url)).any(|(host, _)| self.is_at(host))
    }

    /// Whether the member's machine has the node's address at all. Private addresses can repeat in different networks.
    fn may_host(&self, member: &StoreMember) -> bool {
        self.hosts(member) || machine_addresses(member).iter().any(|address| self.is_at(address))
    }

    fn is_at(&self, host: &str) -> bool {
        self.address.is_some_and(|address| host.parse() == Ok(address))
    }
}

/// The members that may or may not be on the machine.
#[derive(Debug)]
pub struct AmbiguousMembers<'a>(Vec<&'a StoreMember>);

impl AmbiguousMembers<'_> {
    pub fn into_error(self, name: &str) -> CliError {
        let name = shell_quote(name);
        let candidates: Vec<String> = self.0.into_iter().map(describe).collect();

        CliError::usage(
            format!(
                "names and addresses do not show which member of the datastore is on {name}: {}",
                candidates.join("; ")
            ),
            format!(
                "nothing was changed. If one of these is on that machine, remove it first: minictl store member \
                 remove ID. To remove only the node: minictl drain {name}; minictl delete node {name}"
            ),
        )
    }
}

fn describe(member: &StoreMember) -> String {
    let description = format!("{} at {} has the ID {:x}", member.name, member.peer_urls.join(", "), member.id);

    text::line(&description).to_string()
}

fn machine_addresses(member: &StoreMember) -> &[String] {
    member.status.as_ref().map_or(&[], |status| &status.machine_addresses)
}

/// The member to remove along with the machine `name`, if any. `machines` lists the machines of all nodes.
pub fn find_member<'a>(
    name: &str,
    machines: &[Machine],
    members: &'a [StoreMember],
) -> Result<Option<&'a StoreMember>, AmbiguousMembers<'a>> {
    let own = machines.iter().find(|machine| machine.name == name);
    let others: Vec<&Machine> = machines.iter().filter(|machine| machine.name != name).collect();

    let rated: Vec<_> = members.iter().map(|member| (rate(member, name, own, &others), member)).collect();
    let best = rated.iter().map(|(evidence, _)| *evidence).max().unwrap_or(Evidence::Elsewhere);

    // A matching address outranks all weaker evidence. A name alone counts only if there is no other candidate.
    let least = if best >= Evidence::Address { best } else { Evidence::Doubtful };
    let candidates: Vec<_> =
        rated.iter().filter(|(evidence, _)| *evidence >= least).map(|(_, member)| *member).collect();

    match candidates[..] {
        [] => Ok(None),
        [member] if best > Evidence::Doubtful => Ok(Some(member)),
        _ => Err(AmbiguousMembers(candidates)),
    }
}

/// The evidence that a member runs on the machine, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Elsewhere,
    Doubtful,
    Name,
    Address,
    NameAndAddress,
}

fn rate(member: &StoreMember, name: &str, own: Option<&Machine>, others: &[&Machine]) -> Evidence {
    if member.name == name {
        return rate_namesake(member, own, others);
    }

    let Some(own) = own.filter(|own| own.may_host(member)) else { return Evidence::Elsewhere };
    let neighbours: Vec<_> = others.iter().filter(|other| other.may_host(member)).collect();

    if neighbours.iter().any(|other| other.name == member.name || other.is_ready) {
        // The member's machine stays in the cluster as another node.
        Evidence::Elsewhere
    } else if own.hosts(member) && neighbours.is_empty() && (own.is_ready || !is_responsive(member)) {
        Evidence::Address
    } else {
        // For example, a new machine may have taken over the address of a dead node.
        Evidence::Doubtful
    }
}

fn rate_namesake(member: &StoreMember, own: Option<&Machine>, others: &[&Machine]) -> Evidence {
    if own.is_some_and(|own| own.may_host(member)) {
        return Evidence::NameAndAddress;
    }

    let has_address = own.is_some_and(|own| own.address.is_some());
    let other_host = others.iter().find(|other| other.hosts(member));

    match other_host {
        Some(other) if has_address && other.is_ready && is_responsive(member) => Evidence::Elsewhere,
        Some(_) => Evidence::Doubtful,
        None if has_address && !machine_addresses(member).is_empty() => Evidence::Doubtful,
        None => Evidence::Name,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::StoreMemberStatus;

    use super::*;

    /// `a@1` is the node `a` at 10.0.0.1. With a leading `-` it is not ready.
    fn machine(word: &str) -> Machine<'_> {
        let (name, host) = word.trim_start_matches('-').split_once('@').expect(word);

        Machine { name, address: format!("10.0.0.{host}").parse().ok(), is_ready: !word.starts_with('-') }
    }

    /// `a@1,7` has the id 1 and its URL at 10.0.0.1, and also the address 10.0.0.7. With a leading `-` it is down.
    fn member(word: &str) -> StoreMember {
        let (name, hosts) = word.trim_start_matches('-').split_once('@').expect(word);
        let id = hosts[..1].parse().expect(word);
        let peer_urls = vec![format!("https://10.0.0.{id}:7660")];
        let member = StoreMember { id, name: name.to_owned(), peer_urls, ..StoreMember::default() };
        if word.starts_with('-') {
            return StoreMember { problem: "refused".to_owned(), ..member };
        }

        let machine_addresses = hosts.split(',').map(|host| format!("10.0.0.{host}")).collect();
        StoreMember { status: Some(StoreMemberStatus { machine_addresses, ..StoreMemberStatus::default() }), ..member }
    }

    #[test]
    fn only_the_member_on_the_machine_is_removed() {
        for (name, nodes, members, expected) in [
            ("b", "a@1 b@2", "a@1 b@2", Ok(Some(2))),
            ("b", "a@1", "a@1 b@2", Ok(Some(2))),
            ("c", "a@1 c@3", "a@1 b@2", Ok(None)),
            // The node and the member use different networks.
            ("b", "b@7", "a@1 b@2,7", Ok(Some(2))),
            ("b", "-b@7", "a@1 -b@2", Ok(Some(2))),
            ("d", "d@7", "a@1 a@4,7", Err(vec![4])),
            // Machine d has joined under the name a.
            ("d", "a@1 d@4", "a@1 a@4", Ok(Some(4))),
            ("d", "a@1 -d@4", "a@1 b@2 -a@4", Ok(Some(4))),
            ("a", "a@1 d@4", "a@1 a@4", Ok(Some(1))),
            ("a", "d@4", "a@1 a@4", Err(vec![1, 4])),
            ("a", "d@4", "b@2 a@4", Err(vec![4])),
            // The real a is only a node.
            ("a", "a@1 d@4", "b@2 a@4", Ok(None)),
            ("a", "a@1", "b@2 a@4", Err(vec![4])),
            // Another machine has the address of a dead node.
            ("old", "-old@2 b@2", "a@1 b@2", Ok(None)),
            ("old", "-old@2", "a@1 b@2", Err(vec![2])),
        ] {
            let machines: Vec<_> = nodes.split(' ').map(machine).collect();
            let all: Vec<_> = members.split(' ').map(member).collect();

            let found = find_member(name, &machines, &all)
                .map(|member| member.map(|member| member.id))
                .map_err(|unclear| unclear.0.iter().map(|member| member.id).collect::<Vec<_>>());
            assert_eq!(found, expected, "{name} among the nodes {nodes} and the members {members}");
        }
    }
}
