//! Collects the other names of each Compose service, and which pods know it by them.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::FileLocation;

use super::{links, sharing};
use crate::{draft::ProjectDraft, groups::ServiceGroup, plan::SERVICE_LABEL};

/// The maximum length of a DNS name, and of each of its labels (RFC 1035).
const MAX_NAME_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// An alias of a service.
pub(crate) struct OtherName<'a> {
    pub name: &'a str,
    pub location: &'a FileLocation,
    /// The Compose key that defines the alias.
    pub key: String,
    /// The key only defines an alias, so an unusable name is an error.
    pub is_only_a_name: bool,
    pub scope: AliasScope<'a>,
}

/// Who knows an alias.
#[derive(Clone, Copy)]
pub(crate) enum AliasScope<'a> {
    AllNetworks,
    /// The network with this key.
    Network(&'a str),
    /// The workload with this name, which has a link.
    Link(&'a str),
}

/// The aliases of each service.
pub(crate) fn other_names<'a>(groups: &'a [ServiceGroup]) -> BTreeMap<&'a str, Vec<OtherName<'a>>> {
    let mut names: BTreeMap<&str, Vec<OtherName>> = BTreeMap::new();
    for (group, member) in groups.iter().flat_map(|group| group.members.iter().map(move |member| (group, member))) {
        let service = member.service;
        for (network, aliases) in &service.networks {
            names.entry(member.name).or_default().extend(aliases.value.iter().map(|name| OtherName {
                name,
                location: &aliases.location,
                key: member.key("networks"),
                is_only_a_name: true,
                scope: AliasScope::Network(network),
            }));
        }

        for link in &service.links {
            names.entry(&link.value.service).or_default().extend(link.value.alias.iter().map(|name| OtherName {
                name,
                location: &link.location,
                key: member.key("links"),
                is_only_a_name: true,
                scope: AliasScope::Link(&group.leader().id),
            }));
        }

        for (key, name) in [("container_name", &service.container_name), ("hostname", &service.hostname)] {
            names.entry(member.name).or_default().extend(name.iter().map(|name| OtherName {
                name: &name.value,
                location: &name.location,
                key: member.key(key),
                is_only_a_name: false,
                scope: AliasScope::AllNetworks,
            }));
        }
    }

    names
}

/// Whether a DNS query can carry this name. As in Docker, it may contain `_`.
pub(crate) fn is_resolvable(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| (1..=MAX_LABEL_BYTES).contains(&label.len()) && label.bytes().all(is_plain);
    name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label)
}

/// The value of the annotation [`minipod_proto::network_names::SHORT_NAMES`] for a group with the aliases `others`.
pub(crate) fn by_pod_label(
    draft: &ProjectDraft,
    groups: &[ServiceGroup],
    group: &ServiceGroup,
    others: &[&OtherName],
) -> BTreeMap<String, BTreeSet<String>> {
    let leader = group.leader();
    let of_network = |key: &str| format!("{}=true", sharing::pod_label(draft.project, key));
    let common = common_names(draft, group, others);

    let mut labels: Vec<String> = leader.service.networks.keys().map(|key| of_network(key)).collect();
    if labels.is_empty() {
        labels.push(format!("{SERVICE_LABEL}={}", leader.id));
    }
    if links::is_on_default_bridge(leader.service) {
        let users = groups.iter().filter(|user| has_link(user, group));
        labels.extend(users.map(|user| of_link(&user.leader().id)));
    }

    let mut all: BTreeMap<_, _> = labels.into_iter().map(|label| (label, common.clone())).collect();
    for other in others.iter().filter(|other| is_resolvable(other.name)) {
        let label = match other.scope {
            AliasScope::AllNetworks => continue,
            AliasScope::Network(key) => of_network(key),
            AliasScope::Link(workload) => of_link(workload),
        };
        all.entry(label).or_default().insert(other.name.to_ascii_lowercase());
    }
    all
}

/// The names that a group has on each of its networks.
fn common_names(draft: &ProjectDraft, group: &ServiceGroup, others: &[&OtherName]) -> BTreeSet<String> {
    let leader = group.leader();
    let service = leader.service;
    let everywhere = others.iter().filter(|other| matches!(other.scope, AliasScope::AllNetworks));

    let mut names = vec![leader.name.to_owned(), leader.id.clone()];
    names.extend(everywhere.map(|other| other.name.to_owned()));
    if service.container_name.is_none() && service.replicas.as_ref().is_none_or(|replicas| replicas.value <= 1) {
        names.push(format!("{}-{}-1", draft.project.name, leader.name));
    }
    names.into_iter().filter(|name| is_resolvable(name)).map(|name| name.to_ascii_lowercase()).collect()
}

fn has_link(user: &ServiceGroup, target: &ServiceGroup) -> bool {
    let targets = target.names();
    let mut links = user.members.iter().flat_map(|member| &member.service.links);
    links.any(|link| targets.contains(&link.value.service.as_str()))
}

fn of_link(workload: &str) -> String {
    let (key, value) = links::label_of_user(workload);
    format!("{key}={value}")
}
