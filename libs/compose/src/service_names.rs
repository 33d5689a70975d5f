//! Creates the Services that let Compose services find each other by DNS name, and sets pod hostnames. Services that
//! share a pod form a group, whose leader owns the network and gives the workload its name.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{FileLocation, PortProtocol};
use minipod_proto::{Kind, names::dns_label, sleep::Depth};
use serde_json::json;

use crate::{
    access_points::{known_ports, service_port},
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
    health,
    names::object_name,
    plan::SERVICE_LABEL,
};

/// An alias of a service.
struct OtherName<'a> {
    name: &'a str,
    location: &'a FileLocation,
    /// The Compose key that defines the alias.
    key: String,
    /// The key only defines an alias, so an unusable name is an error.
    is_only_a_name: bool,
}

/// The aliases of each service.
fn other_names<'a>(groups: &'a [ServiceGroup]) -> BTreeMap<&'a str, Vec<OtherName<'a>>> {
    let mut names: BTreeMap<&str, Vec<OtherName>> = BTreeMap::new();
    for member in groups.iter().flat_map(|group| &group.members) {
        let service = member.service;
        let mut add = |owner, name: &'a String, location, key, is_only_a_name| {
            names.entry(owner).or_default().push(OtherName { name, location, key: member.key(key), is_only_a_name });
        };
        for aliases in service.networks.values() {
            aliases.value.iter().for_each(|alias| add(member.name, alias, &aliases.location, "networks", true));
        }

        for link in &service.links {
            link.value
                .alias
                .iter()
                .for_each(|alias| add(link.value.service.as_str(), alias, &link.location, "links", true));
        }

        for (key, name) in [("container_name", &service.container_name), ("hostname", &service.hostname)] {
            name.iter().for_each(|name| add(member.name, &name.value, &name.location, key, false));
        }
    }

    names
}

/// Adds a Service for every name. Returns, for each group, whether its name resolves only once a pod is healthy.
pub(crate) fn add_all(draft: &mut ProjectDraft, groups: &[ServiceGroup], pods: &mut [PodDraft]) -> Vec<bool> {
    let other_names = other_names(groups);
    let mut owners: BTreeMap<String, &str> =
        groups.iter().map(|group| (group.leader().id.clone(), group.leader().name)).collect();
    let mut hidden = Vec::new();
    for (group, pod) in groups.iter().zip(pods) {
        let leader = group.leader();
        host_name(draft, leader, pod);
        let others: Vec<_> = group.members.iter().flat_map(|member| other_names.get(member.name)).flatten().collect();
        for other in &others {
            add_alias(draft, leader, other, &mut owners);
        }

        let checks: Vec<_> = group.members.iter().filter_map(|member| health::explicit_check(member.service)).collect();
        // The pod's hostname is in /etc/hosts. If a healthcheck uses another of the pod's names, that name must resolve
        // before the pod is ready.
        let mut own_names =
            others.iter().map(|other| other.name).chain([leader.name]).filter(|name| *name != pod.spec.hostname);
        let calls_itself =
            own_names.any(|name| checks.iter().flat_map(|check| check.1).any(|word| word.contains(name)));

        // While old and new pods run side by side, a client must not reach a new pod that fails its healthcheck.
        let has_one_version = pod.is_exclusive || group.is_one_off;
        let stops = matches!(leader.extension.sleep, Some((_, Depth::Stop)));
        let mut spec = json!({"selector": {SERVICE_LABEL: leader.id}});
        if stops {
            spec["ports"] = ports_for_stop(draft, group).into();
        } else {
            spec["clusterIP"] = "None".into();
            if has_one_version || calls_itself {
                spec["publishNotReadyAddresses"] = true.into();
            }
        }

        draft.add_service_object(
            leader,
            Kind::Service,
            &leader.id,
            (&leader.service.location, ""),
            json!({"spec": spec}),
        );
        hidden.push(!checks.is_empty() && !stops && !has_one_version && !calls_itself);
    }

    hidden
}

/// A service that scales to zero has no pod for its name to resolve to, so it needs a cluster IP, which requires ports.
fn ports_for_stop(draft: &mut ProjectDraft, group: &ServiceGroup) -> Vec<serde_json::Value> {
    let leader = group.leader();
    let ports: BTreeSet<_> = group.members.iter().flat_map(known_ports).collect();
    let location = leader.extension.sleep.as_ref().map_or(&leader.service.location, |(after, _)| &after.location);
    if ports.is_empty() {
        let message = "the depth Stop needs the service's ports: list all in `expose`, or use Freeze";
        draft.diagnostics.refuse(location, leader.key("x-minipod.sleep"), message);
    } else if ports.iter().any(|(_, protocol)| *protocol != PortProtocol::Tcp) {
        draft.diagnostics.refuse(
            location,
            leader.key("x-minipod.sleep"),
            "only TCP wakes a service with the depth Stop: use Freeze",
        );
    }

    ports.into_iter().map(|(port, protocol)| service_port(port, port, protocol)).collect()
}

fn add_alias<'a>(
    draft: &mut ProjectDraft,
    leader: &PodMember<'a>,
    other: &OtherName,
    owners: &mut BTreeMap<String, &'a str>,
) {
    let id = object_name(other.name);
    let blocker = if other.name.contains('.') || dns_label(&id).is_err() {
        "want at most 63 letters, digits, '-' and '_', without a dot".to_owned()
    } else if let Some(owner) = owners.get(&id) {
        if *owner == leader.name {
            return;
        }
        format!("it leads to the service {owner}, so choose another")
    } else {
        let target = format!("{}.{}.svc.cluster.local", leader.id, draft.namespace);
        let spec = json!({"type": "ExternalName", "externalName": target});
        draft.add_service_object(leader, Kind::Service, &id, (other.location, "aliases"), json!({"spec": spec}));
        owners.insert(id, leader.name);
        return;
    };
    let message = format!("other services cannot call this name: {blocker}");
    match other.is_only_a_name {
        true => draft.diagnostics.refuse(other.location, &other.key, message),
        false => draft.diagnostics.note(other.location, &other.key, message),
    }
}

fn host_name(draft: &mut ProjectDraft, leader: &PodMember, pod: &mut PodDraft) {
    let service = leader.service;
    let [own, domain] =
        [&service.hostname, &service.domainname].map(|name| name.as_ref().filter(|name| !name.value.is_empty()));
    if pod.spec.host_network {
        if let Some(name) = own.or(domain) {
            draft.diagnostics.without_effect(
                &name.location,
                leader.key("hostname"),
                "the service has the name of its node",
            );
        }
        return;
    }

    // Replicas need different names. A single pod keeps its name, because RabbitMQ and others store data under it.
    if own.is_none() && domain.is_none() && service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1) {
        return;
    }

    let parts = [Some(own.map_or(&leader.id, |name| &name.value)), domain.map(|name| &name.value)];
    let name =
        parts.into_iter().flatten().cloned().collect::<Vec<_>>().join(".").to_ascii_lowercase().replace('_', "-");
    if name.contains('.') {
        pod.spec.hostname_override = name;
    } else {
        pod.spec.hostname = name;
    }
}
