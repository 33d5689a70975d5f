//! Creates the Services that let Compose services find each other by DNS name, and sets pod hostnames. Services that
//! share a pod form a group, whose leader owns the network and gives the workload its name.
//!
//! A Service lists its [short names](minipod_proto::network_names) for the nodes' DNS servers. With one replica it has a
//! *lasting address*: a cluster IP that forwards all ports, so that a client which resolved the name once keeps working.
//! The Services of legacy workloads, and those in a cluster of an earlier release, have neither.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{FileLocation, PortProtocol};
use minipod_proto::{
    Kind,
    features::NETWORK_NAMES,
    names::dns_label,
    network_names::{ALL_PORTS, SHORT_NAMES},
    sleep::Depth,
};
use serde_json::{Value, json};

use crate::{
    access_points::{known_ports, service_port},
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
    health,
    names::object_name,
    networks::{
        self,
        aliases::{self, AliasScope, OtherName},
    },
    plan::SERVICE_LABEL,
};

/// A Service with a cluster IP must list a port. This is that of the discard protocol.
const PLACEHOLDER_PORT: u16 = 9;

/// Adds a Service for every name. Returns, for each group, whether its name resolves only once a pod is healthy.
pub(crate) fn add_all(draft: &mut ProjectDraft, groups: &[ServiceGroup], pods: &mut [PodDraft]) -> Vec<bool> {
    if !draft.facts.supports(NETWORK_NAMES) && groups.len() > 1 {
        let message = "until all nodes and API servers are upgraded, a service gets a new address with each pod, and the \
                       nameserver 127.0.0.11 does not answer. Restart a proxy such as nginx after its backends";
        draft.diagnostics.warn(&FileLocation::default(), "services", message);
    }

    let other_names = aliases::other_names(groups);
    let mut owners: BTreeMap<String, &str> =
        groups.iter().map(|group| (group.leader().id.clone(), group.leader().name)).collect();
    let mut hidden = Vec::new();
    for (group, pod) in groups.iter().zip(pods) {
        let leader = group.leader();
        host_name(draft, leader, pod);

        let others: Vec<_> = group.members.iter().flat_map(|member| other_names.get(member.name)).flatten().collect();
        let blocked: Vec<_> =
            others.iter().filter_map(|other| Some((*other, add_alias(draft, leader, other, &mut owners)?))).collect();
        let has_short_names = has_short_names(draft, leader, &blocked);

        let mut fields = json!({"spec": {"selector": {SERVICE_LABEL: leader.id}}});
        if has_short_names {
            check_short_names(draft, leader, &others);
            let names = aliases::by_pod_label(draft, groups, group, &others);
            fields["metadata"]["annotations"][SHORT_NAMES] = json!(names).to_string().into();
        } else {
            for (other, blocker) in &blocked {
                report_unusable(draft, other, &blocker.to_string());
            }
        }

        let is_hidden = choose_address(draft, group, pod, &others, &mut fields);
        if has_short_names && !leader.is_legacy && !group.is_one_off && fields["spec"]["clusterIP"] == "None" {
            check_replica_addresses(draft, leader);
        }
        draft.add_service_object(leader, Kind::Service, &leader.id, (&leader.service.location, ""), fields);
        hidden.push(is_hidden && !has_short_names);
    }

    hidden
}

/// A legacy workload gets short names only for what minictl 0.1.2 could not do. Its pods do not restart for them.
fn has_short_names(draft: &ProjectDraft, leader: &PodMember, blocked: &[(&OtherName, AliasBlocker)]) -> bool {
    let is_needed = blocked.iter().any(|(other, _)| other.is_only_a_name)
        || leader.service.networks.keys().any(|key| networks::is_shared(draft, key));
    draft.facts.supports(NETWORK_NAMES) && (!leader.is_legacy || is_needed)
}

/// Makes the Service headless, or gives it a cluster IP. Returns whether it lists only healthy pods.
fn choose_address(
    draft: &mut ProjectDraft,
    group: &ServiceGroup,
    pod: &PodDraft,
    others: &[&OtherName],
    fields: &mut Value,
) -> bool {
    let leader = group.leader();
    let is_current = draft.facts.supports(NETWORK_NAMES) && !leader.is_legacy;
    let wants_records = wants_pod_records(draft, leader);
    if matches!(leader.extension.sleep, Some((_, Depth::Stop))) {
        fields["spec"]["ports"] = ports_for_stop(draft, group).into();
        return false;
    }

    if is_current && !wants_records && !group.is_one_off && !pod.spec.host_network {
        fields["metadata"]["annotations"][ALL_PORTS] = "true".into();
        fields["spec"]["ports"] = json!([service_port(PLACEHOLDER_PORT, PLACEHOLDER_PORT, PortProtocol::Tcp)]);
        return false;
    }

    // The pod's hostname is in /etc/hosts. If a healthcheck uses another of the pod's names, that name must resolve
    // before the pod is ready. With short names, the DNS server sees to that.
    let checks: Vec<_> = group.members.iter().filter_map(|member| health::effective_check(draft, member)).collect();
    let mut own_names =
        others.iter().map(|other| other.name).chain([leader.name]).filter(|name| *name != pod.spec.hostname);
    let calls_itself =
        !is_current && own_names.any(|name| checks.iter().flat_map(health::words_of).any(|word| word.contains(name)));

    // While old and new pods run side by side, a client must not reach a new pod that fails its healthcheck.
    let lists_all_pods = pod.is_exclusive || group.is_one_off || calls_itself;
    fields["spec"]["clusterIP"] = "None".into();
    if lists_all_pods {
        fields["spec"]["publishNotReadyAddresses"] = true.into();
    }
    !checks.is_empty() && !lists_all_pods
}

/// Whether a name must resolve to the addresses of the pods themselves.
fn wants_pod_records(draft: &mut ProjectDraft, leader: &PodMember) -> bool {
    let has_replicas = leader.service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1);
    let Some(mode) = &leader.service.deploy.endpoint_mode else { return has_replicas };
    match mode.value.as_str() {
        "dnsrr" => true,
        "vip" => false,
        _ => {
            draft.diagnostics.want(mode, leader.key("deploy.endpoint_mode"), "vip or dnsrr");
            has_replicas
        }
    }
}

/// Warns if a service may have resolved the addresses of replicas only once. nginx needs `depends_on` for that.
fn check_replica_addresses(draft: &mut ProjectDraft, leader: &PodMember) {
    let Some(replicas) = leader.service.replicas.as_ref().filter(|replicas| replicas.value > 1) else { return };
    if leader.service.deploy.endpoint_mode.is_some() {
        return;
    }

    let mut clients = Vec::new();
    for (name, service) in &draft.project.services {
        if service.depends_on.get(leader.name).is_some_and(|dependency| !dependency.value.restart) {
            clients.push(name.as_str());
        }
    }

    if !clients.is_empty() {
        let message = format!(
            "each rollout gives the replicas new addresses. If {} resolves the name only once, as nginx does, add \
             `deploy: {{endpoint_mode: vip}}` here. `dnsrr` keeps one record for each replica",
            clients.join(" or ")
        );
        draft.diagnostics.warn(&replicas.location, leader.key("deploy.replicas"), message);
    }
}

/// A service that scales to zero has no pod for its name to resolve to, so it needs a cluster IP, which requires ports.
fn ports_for_stop(draft: &mut ProjectDraft, group: &ServiceGroup) -> Vec<Value> {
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

/// Why an alias cannot be a Service of its own.
enum AliasBlocker<'a> {
    Form,
    /// This service has the name.
    Taken(&'a str),
}

impl std::fmt::Display for AliasBlocker<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Form => f.write_str("want at most 63 letters, digits, '-' and '_', without a dot"),
            Self::Taken(owner) => write!(f, "it leads to the service {owner}, so choose another"),
        }
    }
}

/// Adds a Service for an alias. It serves the clients that have no short names, such as pods on the host network.
fn add_alias<'a>(
    draft: &mut ProjectDraft,
    leader: &PodMember<'a>,
    other: &OtherName,
    owners: &mut BTreeMap<String, &'a str>,
) -> Option<AliasBlocker<'a>> {
    let id = object_name(other.name);
    if other.name.contains('.') || dns_label(&id).is_err() {
        return Some(AliasBlocker::Form);
    }
    if let Some(owner) = owners.get(&id) {
        return (*owner != leader.name).then_some(AliasBlocker::Taken(owner));
    }

    let target = format!("{}.{}.svc.cluster.local", leader.id, draft.namespace);
    let spec = json!({"type": "ExternalName", "externalName": target});
    draft.add_service_object(leader, Kind::Service, &id, (other.location, "aliases"), json!({"spec": spec}));
    owners.insert(id, leader.name);
    None
}

/// Reports the aliases that do not resolve where they would under Docker.
fn check_short_names(draft: &mut ProjectDraft, leader: &PodMember, others: &[&OtherName]) {
    for other in others {
        let is_shared = match other.scope {
            AliasScope::AllNetworks => leader.service.networks.keys().any(|key| networks::is_shared(draft, key)),
            AliasScope::Network(key) => networks::is_shared(draft, key),
            AliasScope::Link(_) => false,
        };

        if !other.name.is_empty() && !aliases::is_resolvable(other.name) {
            report_unusable(draft, other, "want letters, digits, '-' and '_', with at most 63 between two dots");
        } else if is_shared && other.name.contains('.') {
            let message = "other projects on the network cannot call this name, because it has a dot";
            draft.diagnostics.warn(other.location, &other.key, message);
        }
    }
}

fn report_unusable(draft: &mut ProjectDraft, other: &OtherName, reason: &str) {
    let message = format!("other services cannot call this name: {reason}");
    if other.is_only_a_name {
        draft.diagnostics.refuse(other.location, &other.key, message);
    } else {
        draft.diagnostics.warn(other.location, &other.key, message);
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
