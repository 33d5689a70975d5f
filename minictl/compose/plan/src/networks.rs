//! Translates Compose networks into labels and NetworkPolicies, along with the DNS and host alias settings.

pub(crate) mod aliases;
pub(crate) mod extension;
mod links;
mod sharing;

use std::net::IpAddr;

use minipod_compose_file::{UntypedKey, UntypedValue};
use minipod_proto::{
    Kind,
    network_names::{HOST_GATEWAY, ISOLATED_LABEL, LOOPBACK_ONLY},
    v1::{HostAlias, PodDnsConfigOption},
};
use serde_json::{Value, json};
pub(crate) use sharing::{grant_fields, is_shared, shared_name};

use crate::{
    diagnostics::Diagnostics,
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
    names::label_of,
    plan::SERVICE_LABEL,
    unsupported_keys,
};

/// The address in `extra_hosts` that stands for the machine on which the container runs.
const GATEWAY_ADDRESS: &str = "host-gateway";
/// Network options that do not affect connectivity.
const HARMLESS_OPTIONS: [&str; 2] = ["com.docker.network.driver.mtu", "com.docker.network.bridge.name"];

fn is_harmless_option(untyped: &UntypedKey) -> bool {
    let UntypedValue::Map(options) = &untyped.value.value else { return false };
    untyped.key == "driver_opts" && options.iter().all(|(name, _)| HARMLESS_OPTIONS.contains(&name.as_str()))
}

/// Validates the keys of the project's `networks`.
pub(crate) fn check_all(draft: &mut ProjectDraft) {
    let project = draft.project;
    for (name, network) in &project.networks {
        let diagnostics = &mut draft.diagnostics;
        let key = format!("networks.{name}");
        for untyped in &network.untyped {
            if is_harmless_option(untyped) {
                diagnostics.without_effect(
                    &untyped.value.location,
                    format!("{key}.driver_opts"),
                    "all pods have one network",
                );
            } else {
                unsupported_keys::report_key(unsupported_keys::PROJECT_KEYS, &format!("{key}."), untyped, diagnostics);
            }
        }

        if let Some(driver) = network.driver.as_ref().filter(|driver| !matches!(&*driver.value, "bridge" | "overlay")) {
            diagnostics.want(
                driver,
                format!("{key}.driver"),
                "bridge or overlay. For the node's network, use `network_mode: host`",
            );
        }

        sharing::check(draft, name, network);
    }
}

/// Whether a service has no external connectivity. Docker publishes no ports of such a service.
pub(crate) fn is_isolated(draft: &ProjectDraft, member: &PodMember) -> bool {
    let networks = &member.service.networks;
    let is_internal = |name: &String| draft.project.networks.get(name).is_some_and(|network| network.internal);
    member.has_network_mode("none") || (!networks.is_empty() && networks.keys().all(is_internal))
}

/// Attaches a pod to its networks. `open_rules` are the NetworkPolicy ingress rules for its published ports and Ingress
/// hosts.
pub(crate) fn join(draft: &mut ProjectDraft, group: &ServiceGroup, mut open_rules: Vec<Value>, pod: &mut PodDraft) {
    let leader = group.leader();
    host_gateway(draft, group, pod);
    if let Some(mode) = &leader.service.network_mode {
        match mode.value.as_str() {
            "host" => {
                (pod.spec.host_network, pod.is_exclusive) = (true, true);
                if pod.spec.dns_policy.is_empty() {
                    pod.spec.dns_policy = "ClusterFirstWithHostNet".to_owned();
                }
                return;
            }
            // On Docker's default bridge, a container is isolated from the project's networks.
            "none" | "bridge" | "default" => {}
            _ => draft.diagnostics.want(mode, leader.key("network_mode"), "host, none, bridge or service:NAME"),
        }
    }

    let mut peers = Vec::new();
    for name in leader.service.networks.keys() {
        peers.push(sharing::add_policies(draft, name, &group.names()));
        pod.labels.insert(sharing::pod_label(draft.project, name), "true".to_owned());
    }

    links::label_pod(group, pod);
    open_rules.extend(links::ingress_rule(draft, group));

    let is_closed = is_isolated(draft, leader);
    if is_closed {
        pod.labels.insert(ISOLATED_LABEL.to_owned(), "true".to_owned());
        if leader.has_network_mode("none") {
            pod.annotations.insert(LOOPBACK_ONLY.to_owned(), "true".to_owned());
        }
    }
    if open_rules.is_empty() && !is_closed && !peers.is_empty() {
        return;
    }

    let mut spec = json!({"podSelector": {"matchLabels": {SERVICE_LABEL: leader.id}}, "policyTypes": ["Ingress"]});
    if !open_rules.is_empty() {
        spec["ingress"] = open_rules.into();
    }

    if is_closed {
        spec["policyTypes"] = json!(["Ingress", "Egress"]);
        // A rule without peers would allow everything.
        if !peers.is_empty() {
            spec["egress"] = json!([{"to": peers}]);
        }
    }

    let name = label_of(&["service", &leader.id]);
    draft.add_service_object(leader, Kind::NetworkPolicy, &name, (&leader.service.location, ""), json!({"spec": spec}));
}

/// Translates the `extra_hosts` that lead to the pod's own node, whose address only its agent knows.
fn host_gateway(draft: &mut ProjectDraft, group: &ServiceGroup, pod: &mut PodDraft) {
    let mut names = Vec::new();
    for member in &group.members {
        let key = member.key("extra_hosts");
        for entry in member.service.extra_hosts.iter().filter(|entry| entry.value.address == GATEWAY_ADDRESS) {
            if !aliases::is_resolvable(&entry.value.host) {
                draft.diagnostics.refuse(&entry.location, &key, "want a host name such as host.docker.internal");
            }
            names.push(entry.value.host.to_ascii_lowercase());
        }
    }

    if !names.is_empty() {
        pod.annotations.insert(HOST_GATEWAY.to_owned(), names.join(","));
    }
}

/// Translates the other `extra_hosts` and the `dns*` keys. `has_peers` says whether the service can reach other services by name.
pub(crate) fn resolver(member: &PodMember, has_peers: bool, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    let service = member.service;
    for entry in &service.extra_hosts {
        if entry.value.address.parse::<IpAddr>().is_ok() {
            let hostnames = vec![entry.value.host.to_ascii_lowercase()];
            pod.spec.host_aliases.push(HostAlias { ip: entry.value.address.clone(), hostnames });
        } else if entry.value.address != GATEWAY_ADDRESS {
            diagnostics.refuse(&entry.location, member.key("extra_hosts"), "want an IP address or host-gateway");
        }
    }

    for server in &service.dns {
        if has_peers {
            let message = "with other nameservers, the service would not find the other services: remove it, and \
                           give the nameservers to the agent's --resolv-conf";
            diagnostics.refuse(&server.location, member.key("dns"), message);
        }
        pod.spec.dns_policy = "None".to_owned();
        pod.spec.dns_config.get_or_insert_default().nameservers.push(server.value.clone());
    }

    for domain in service.dns_search.iter().filter(|domain| domain.value != ".") {
        pod.spec.dns_config.get_or_insert_default().searches.push(domain.value.to_ascii_lowercase());
    }

    for option in &service.dns_opt {
        let mut parts = option.value.splitn(2, ':').map(str::to_owned);
        let option = PodDnsConfigOption { name: parts.next().unwrap_or_default(), value: parts.next() };
        pod.spec.dns_config.get_or_insert_default().options.push(option);
    }
}
