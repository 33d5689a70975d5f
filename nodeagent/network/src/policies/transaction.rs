//! Describes a change to the tables of NetworkPolicies. Set elements are kept apart from the other commands, because
//! they can be sent to the kernel without running nft.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use minipod_proto::policies::Member;

use crate::cidr::group_of;
use crate::firewall::set_of;

/// Identifies one of the two tables, which have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ip,
    Bridge,
}

/// What a set stores of each [`Member`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetKind {
    Address,
    /// The address twice: as the source and the destination of a packet.
    AddressPair,
    /// The address, the protocol and the port.
    Port,
    /// The interface group of the pod's veth. Only the bridge table has such sets.
    Group,
}

impl SetKind {
    pub fn family(self) -> Family {
        if self == Self::Group { Family::Bridge } else { Family::Ip }
    }

    /// The set's type, in nft's syntax.
    pub fn type_name(self) -> &'static str {
        match self {
            Self::Address => "ipv4_addr",
            Self::AddressPair => "ipv4_addr . ipv4_addr",
            Self::Port => "ipv4_addr . inet_proto . inet_service",
            Self::Group => "devgroup",
        }
    }

    /// An element in nft's syntax.
    fn text(self, Member { address, protocol, port }: Member) -> String {
        match self {
            Self::Address => address.to_string(),
            Self::AddressPair => format!("{address} . {address}"),
            Self::Port => format!("{address} . {protocol} . {port}"),
            Self::Group => group_of(address).to_string(),
        }
    }

    /// An element as the kernel stores it. Each field is padded to four bytes. Packet fields have network byte order,
    /// and the group has the machine's.
    pub fn key(self, Member { address, protocol, port }: Member) -> Vec<u8> {
        let [port_high, port_low] = port.to_be_bytes();
        match self {
            Self::Address => address.octets().to_vec(),
            Self::AddressPair => address.octets().repeat(2),
            Self::Port => [address.octets(), [protocol, 0, 0, 0], [port_high, port_low, 0, 0]].concat(),
            Self::Group => group_of(address).to_ne_bytes().to_vec(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Add,
    Delete,
}

/// Adds elements to one set, or deletes them.
#[derive(Debug)]
pub(super) struct ElementChange {
    pub verb: Verb,
    pub set: String,
    pub kind: SetKind,
    /// Never empty.
    pub members: Vec<Member>,
}

/// The parts of a table that are compared with the kernel's. The default describes a missing table.
#[derive(Debug, Default)]
pub(super) struct Contents<'a> {
    pub rule_count: usize,
    /// The name, kind and packed members of each set that changes with the pods.
    pub sets: Vec<(&'a str, SetKind, &'a BTreeSet<u64>)>,
}

/// Changes that the kernel applies together or not at all.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// The nft commands that change tables, chains, rules and the declarations of sets.
    pub commands: String,
    /// These follow the commands.
    pub elements: Vec<ElementChange>,
}

impl Transaction {
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.elements.is_empty()
    }

    /// Turns a set with the packed members `old` into one with `new`.
    pub fn change_set(&mut self, set: &str, kind: SetKind, old: &BTreeSet<u64>, new: &BTreeSet<u64>) {
        for (verb, changed) in [(Verb::Delete, old.difference(new)), (Verb::Add, new.difference(old))] {
            let members: Vec<Member> = changed.copied().map(Member::unpack).collect();
            if !members.is_empty() {
                self.elements.push(ElementChange { verb, set: set.to_owned(), kind, members });
            }
        }
    }

    /// The whole transaction as input for nft. `table` is the name of the tables.
    pub fn to_text(&self, table: &str) -> String {
        let mut text = self.commands.clone();
        for change in &self.elements {
            let verb = if change.verb == Verb::Add { "add" } else { "delete" };
            let family = if change.kind.family() == Family::Ip { "ip" } else { "bridge" };
            if let Some(elements) = set_of(change.members.iter().map(|member| change.kind.text(*member))) {
                let _ = writeln!(text, "{verb} element {family} {table} {} {elements}", change.set);
            }
        }

        text
    }
}
