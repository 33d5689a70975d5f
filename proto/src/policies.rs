//! Keeps the NetworkPolicies in the form that API servers send to nodes. Both sides apply the same changes to a
//! [`PolicySet`]. A *group* holds the addresses of the pods that a rule selects as peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    ops::RangeInclusive,
    sync::Arc,
};

use crate::{
    selector::LabelSelector,
    v1::{PodSpec, PolicyChanges, SelectingPolicy, policy_changes::Group, selecting_policy::Port},
};

/// The name of the NetworkPolicy that closes an app during the trial of an automatic update. Unlike all others, it
/// allows nothing: its pods accept a connection only from its peers, and only if they would without this policy.
pub const TRIAL_POLICY: &str = "minipod.update-trial";
/// The label of that policy and of the pods that start during the trial. Its value identifies the update.
pub const TRIAL_LABEL: &str = "minipod.dev/update-trial";

/// The packed [`Member`]s of a group, sorted by address.
pub type Members = Arc<BTreeSet<u64>>;

/// A pod in a group of peers, or one of its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// The pod's address.
    pub address: Ipv4Addr,
    /// The port's IP protocol number; 0 for the whole pod.
    pub protocol: u8,
    /// The port; 0 for the whole pod.
    pub port: u16,
}

impl Member {
    /// The whole pod with this address.
    pub fn at(address: Ipv4Addr) -> Member {
        Member { address, protocol: 0, port: 0 }
    }

    /// The packed encoding used on the wire and in [`Members`].
    pub fn pack(self) -> u64 {
        (u64::from(self.address.to_bits()) << 24) | (u64::from(self.protocol) << 16) | u64::from(self.port)
    }

    /// The inverse of [`Member::pack`].
    pub fn unpack(packed: u64) -> Member {
        Member {
            address: Ipv4Addr::from_bits((packed >> 24) as u32),
            protocol: (packed >> 16) as u8,
            port: packed as u16,
        }
    }

    /// The packed members that have an address from `first` to `last`.
    pub fn between(first: Ipv4Addr, last: Ipv4Addr) -> RangeInclusive<u64> {
        Member::at(first).pack()..=Member { address: last, protocol: u8::MAX, port: u16::MAX }.pack()
    }
}

/// A named container port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPort {
    name: String,
    protocol: u8,
    number: u16,
}

impl NamedPort {
    /// The named ports of a pod. While an injected sidecar (`spec.helpers`) is being updated, a name maps to its number
    /// in each version.
    pub fn all_of(spec: &PodSpec) -> Vec<NamedPort> {
        let shown = || spec.all_containers().flat_map(|container| &container.ports);
        let of_versions = spec.helpers.iter().flat_map(crate::v1::PodSidecar::ports);
        let declared = shown().chain(of_versions.filter(|port| shown().all(|other| other != *port)));
        let named = declared.filter(|port| !port.name.is_empty()).filter_map(|port| {
            let number = u16::try_from(port.container_port).ok()?;
            Some(NamedPort { name: port.name.clone(), protocol: protocol_number(&port.protocol)?, number })
        });
        named.collect()
    }

    /// The port as a member with this address, if one of a rule's ports refers to it by name.
    pub fn wanted_by(&self, ports: &[Port], address: Ipv4Addr) -> Option<Member> {
        let names_it = |port: &Port| port.name == self.name && protocol_number(&port.protocol) == Some(self.protocol);
        ports.iter().any(names_it).then_some(Member { address, protocol: self.protocol, port: self.number })
    }
}

/// The port protocols and their IP protocol numbers.
pub const PROTOCOLS: [(&str, u8); 3] = [("TCP", 6), ("UDP", 17), ("SCTP", 132)];

/// The IP protocol number for a protocol name. An empty name means TCP.
pub fn protocol_number(name: &str) -> Option<u8> {
    let name = if name.is_empty() { "TCP" } else { name };
    PROTOCOLS.iter().find(|(known, _)| *known == name).map(|(_, number)| *number)
}

impl SelectingPolicy {
    /// Whether this is a [`TRIAL_POLICY`].
    #[must_use]
    pub fn is_for_trial(&self) -> bool {
        self.key.split_once('/').is_some_and(|(_, name)| name == TRIAL_POLICY)
    }
}

/// A policy, with its selector ready for use.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// The policy.
    pub message: SelectingPolicy,
    /// `None`: the selector is missing or invalid.
    selector: Option<LabelSelector>,
}

impl Policy {
    /// Whether the policy selects a pod of its namespace with these labels.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(labels))
    }
}

/// All policies of a cluster, and their groups.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PolicySet {
    policies: BTreeMap<String, Policy>,
    groups: BTreeMap<u64, Members>,
    names: BTreeMap<String, u64>,
}

impl PolicySet {
    /// Applies a message.
    pub fn apply(&mut self, changes: PolicyChanges) {
        if changes.is_complete {
            *self = PolicySet::default();
        }
        for key in &changes.removed_policies {
            self.policies.remove(key);
        }
        for message in changes.policies {
            let selector = message.pod_selector.as_ref().and_then(|it| LabelSelector::from_message(it).ok());
            self.policies.insert(message.key.clone(), Policy { message, selector });
        }

        for group in changes.groups {
            let members = Arc::make_mut(self.groups.entry(group.id).or_default());
            for member in &group.removed {
                members.remove(member);
            }
            members.extend(group.added);
        }

        for (name, id) in changes.group_names {
            match id {
                0 => self.names.remove(&name),
                _ => self.names.insert(name, id),
            };
        }

        for id in &changes.removed_groups {
            self.groups.remove(id);
        }
    }

    /// A full snapshot: applying it makes any set equal to this one.
    pub fn complete(&self) -> PolicyChanges {
        let groups = self.groups.iter().map(|(id, members)| Group {
            id: *id,
            added: members.iter().copied().collect(),
            removed: Vec::new(),
        });
        PolicyChanges {
            policies: self.policies.values().map(|policy| policy.message.clone()).collect(),
            groups: groups.collect(),
            group_names: self.names.clone(),
            is_complete: true,
            ..PolicyChanges::default()
        }
    }

    /// Whether there is no policy.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// The policies of a namespace, sorted by name.
    pub fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Policy> + use<'_> {
        // `0` is the character after `/`.
        self.policies.range(format!("{namespace}/")..format!("{namespace}0")).map(|(_, policy)| policy)
    }

    /// The members of a group. An unknown group has none.
    pub fn members(&self, id: u64) -> Members {
        self.groups.get(&id).cloned().unwrap_or_default()
    }

    /// The members of each named group.
    pub fn named_groups(&self) -> BTreeMap<String, Members> {
        self.names.iter().map(|(name, id)| (name.clone(), self.members(*id))).collect()
    }

    /// The addresses from `first` to `last` that are in any group.
    pub fn listed_between(&self, first: Ipv4Addr, last: Ipv4Addr) -> BTreeSet<Ipv4Addr> {
        let members = self.groups.values().flat_map(|members| members.range(Member::between(first, last)));
        members.map(|member| Member::unpack(*member).address).collect()
    }
}
