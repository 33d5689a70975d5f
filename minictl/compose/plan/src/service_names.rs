//! Creates the Services that let Compose services find each other by DNS name, and sets pod hostnames. Services that
//! share a pod form a group, whose leader owns the network and gives the workload its name.
//!
//! A Service lists its [short names](minipod_proto::network_names) for the nodes' DNS servers. With one replica it has a
//! *lasting address*: a cluster IP that forwards all ports, so that a client which resolved the name once keeps working.

use std::collections::BTreeSet;

use minipod_compose_file::PortProtocol;
use minipod_proto::{
    Kind,
    names::dns_label,
    network_names::{ALL_PORTS, SHORT_NAMES},
    sleep::Depth,
};
use serde_json::{Value, json};

use crate::{
    access_points::{known_ports, service_port},
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
    names::object_name,
    networks::{
        self,
        aliases::{self, AliasScope, OtherName},
    },
    plan::SERVICE_LABEL,
};

/// A Service with a cluster IP must list a port. This is that of the discard protocol.
const PLACEHOLDER_PORT: u16 = 9;

/// Adds a Service for every name.
pub(crate) fn add_all(draft: &mut ProjectDraft, groups: &[ServiceGroup], pods: &mut [PodDraft]) {
    let other_names = aliases::other_names(groups);
    let mut taken_names: BTreeSet<String> = groups.iter().map(|group| group.leader().id.clone()).collect();

    for (group, pod) in groups.iter().zip(pods) {
        let leader = group.leader();
        host_name(draft, leader, pod);

        let others: Vec<_> = group.members.iter().flat_map(|member| other_names.get(member.name)).flatten().collect();
        for other in &others {
            add_alias(draft, leader, other, &mut taken_names);
        }
        check_short_names(draft, leader, &others);

        let names = aliases::by_pod_label(draft, groups, group, &others);
        let mut fields = json!({"spec": {"selector": {SERVICE_LABEL: leader.id}}});
        fields["metadata"]["annotations"][SHORT_NAMES] = json!(names).to_string().into();

        choose_address(draft, group, pod, &mut fields);
        if !group.is_one_off && fields["spec"]["clusterIP"] == "None" {
            check_replica_addresses(draft, leader);
        }
        draft.add_service_object(leader, Kind::Service, &leader.id, (&leader.service.location, ""), fields);
    }
}

/// Makes the Service headless, or gives it a cluster IP.
fn choose_address(draft: &mut ProjectDraft, group: &ServiceGroup, pod: &PodDraft, fields: &mut Value) {
    let leader = group.leader();
    let wants_records = wants_pod_records(draft, leader);
    if matches!(leader.extension.sleep, Some((_, Depth::Stop))) {
        fields["spec"]["ports"] = ports_for_stop(draft, group).into();
        return;
    }

    if !wants_records && !group.is_one_off && !pod.spec.host_network {
        fields["metadata"]["annotations"][ALL_PORTS] = "true".into();
        fields["spec"]["ports"] = json!([service_port(PLACEHOLDER_PORT, PLACEHOLDER_PORT, PortProtocol::Tcp)]);
        return;
    }

    // While old and new pods run side by side, a client must not reach a new pod that fails its healthcheck.
    fields["spec"]["clusterIP"] = "None".into();
    if pod.is_exclusive || group.is_one_off {
        fields["spec"]["publishNotReadyAddresses"] = true.into();
    }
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

/// Adds a Service for an alias, if its name allows one and is free. It serves the clients that have no short names,
/// such as pods on the host network.
fn add_alias(draft: &mut ProjectDraft, leader: &PodMember, other: &OtherName, taken_names: &mut BTreeSet<String>) {
    let id = object_name(other.name);
    if other.name.contains('.') || dns_label(&id).is_err() || !taken_names.insert(id.clone()) {
        return;
    }

    let target = format!("{}.{}.svc.cluster.local", leader.id, draft.namespace);
    let spec = json!({"type": "ExternalName", "externalName": target});
    draft.add_service_object(leader, Kind::Service, &id, (other.location, "aliases"), json!({"spec": spec}));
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
