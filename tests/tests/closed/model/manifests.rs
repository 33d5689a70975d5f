//! Writes the model's objects as manifests, labels and firewall commands.

use std::collections::BTreeSet;

use minipod_tests::world::internet::Site;
use minipod_tests::world::pod_of;
use serde_json::{Value, json};

use super::changes::Program;
use super::rules::{
    Firewall, HostPort, Labels, NODE_PORT_OFFSET, PROTOCOLS, Policy, Port, Protocol, Selector, Service, ServiceType,
    trusted_client,
};
use super::scan::TARGET_PORT;

pub const POLICY_LABEL: &str = "minipod.dev/publish";

/// The name of the Service or the pod that has this port.
pub fn name(number: u16) -> String {
    format!("port-{number}")
}

pub fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
    }
}

pub fn policy_name(policy: Policy) -> &'static str {
    match policy {
        Policy::All => "all",
        Policy::Requested => "requested",
    }
}

/// As in the functions of `programs.sh`.
pub fn program_name(program: Program) -> &'static str {
    match program {
        Program::Ufw => "ufw",
        Program::Firewalld => "firewalld",
        Program::Nftables => "nftables",
    }
}

pub fn service(number: u16, service: &Service) -> Value {
    let ports = service.protocols.iter().map(|protocol| service_port(number, *protocol, service.r#type));
    let mut spec = json!({
        "type": match service.r#type {
            ServiceType::ClusterIp => "ClusterIP",
            ServiceType::NodePort => "NodePort",
            ServiceType::LoadBalancer => "LoadBalancer",
        },
        "selector": {"name": pod_of(service.backend)},
        "ports": Vec::from_iter(ports),
        "loadBalancerSourceRanges": Vec::from_iter(service.source_ranges.iter().map(|range| range.cidr())),
        "externalIPs": Vec::from_iter(service.external_ip.map(|address| address.ip())),
    });

    let mut annotations = json!({});
    if let Some(nodes) = service.publish_on {
        annotations["minipod.dev/publish-on"] = selector(nodes).into();
    }
    if service.has_misspelt_key {
        annotations["minipod.dev/publishOn"] = "*".into();
    }
    match service.publish_at {
        Some(ip) if service.uses_balancer_ip => spec["loadBalancerIP"] = json!(ip),
        Some(ip) => annotations["minipod.dev/publish-at"] = json!(ip),
        None => {}
    }

    let metadata = json!({"name": name(number), "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

fn service_port(number: u16, protocol: Protocol, r#type: ServiceType) -> Value {
    let protocol = protocol_name(protocol);
    let mut port =
        json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": number, "targetPort": TARGET_PORT});
    if r#type != ServiceType::ClusterIp {
        port["nodePort"] = (number + NODE_PORT_OFFSET).into();
    }
    port
}

fn selector(selector: Selector) -> String {
    match selector {
        Selector::All => "*".to_owned(),
        Selector::Named(site) => format!("kubernetes.io/hostname={}", site.name()),
        Selector::Public(is_public) => format!("minipod.dev/public={is_public}"),
        Selector::Edge => "edge=true".to_owned(),
    }
}

pub fn pod(number: u16, pod: &HostPort) -> Value {
    let host_ip = pod.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
    let ports = PROTOCOLS.map(protocol_name).map(
        |protocol| json!({"protocol": protocol, "containerPort": TARGET_PORT, "hostPort": number, "hostIP": host_ip}),
    );
    let annotations = if pod.is_requested { json!({"minipod.dev/publish-on": "*"}) } else { json!({}) };

    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name(number), "annotations": annotations},
        "spec": {"nodeName": pod.node.name(), "terminationGracePeriodSeconds": 1, "containers": [{
            "name": "main", "image": "minipod.local/busybox", "imagePullPolicy": "Never", "ports": ports,
            "command": ["sleep", "infinity"],
        }]},
    })
}

/// The arguments of `minictl label`.
pub fn labels(labels: Labels) -> String {
    let changes = [
        (POLICY_LABEL, labels.policy.map(|policy| policy_name(policy).to_owned())),
        ("minipod.dev/public", labels.is_public.map(|is_public| is_public.to_string())),
        ("edge", Some(labels.is_edge.to_string())),
    ];
    changes.map(|(key, value)| value.map_or_else(|| format!("{key}-"), |value| format!("{key}={value}"))).join(" ")
}

/// A script that replaces the rules of a site's firewall, with the functions of `programs.sh`.
pub fn firewall(program: Program, site: Site, firewall: &Firewall) -> String {
    let program = program_name(program);
    let (_, trusted) = trusted_client(site);
    let rules =
        [("0.0.0.0/0".to_owned(), &firewall.for_everybody), (trusted.to_string(), &firewall.for_trusted_client)];

    let mut lines = vec![format!("reset_{program} {}", firewall.forwards)];
    for (source, ports) in rules {
        for protocol in PROTOCOLS {
            let name = protocol_name(protocol).to_lowercase();
            lines.extend(numbers(ports, protocol).map(|numbers| format!("allow_{program} {source} {name} {numbers}")));
        }
    }
    lines.join("\n")
}

/// The ports of one protocol, separated by commas. `None` if there are none.
fn numbers(ports: &BTreeSet<Port>, protocol: Protocol) -> Option<String> {
    let ports = ports.iter().filter(|port| port.protocol == protocol);
    let numbers = Vec::from_iter(ports.map(|port| port.number.to_string()));
    (!numbers.is_empty()).then(|| numbers.join(","))
}
