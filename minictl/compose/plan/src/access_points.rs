//! Exposes Compose services outside the cluster: `ports` become Services, and `x-minipod.host` becomes an Ingress. Each
//! published port or HTTP hostname is an *access point*.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{Located, PortProtocol};
use minipod_proto::Kind;
use minipod_routing::{CLASS, HTTP_PORT, NAMESPACE, POD_LABEL_KEY, POD_LABEL_VALUE};
use serde_json::{Value, json};

use crate::{
    draft::{PodMember, ProjectDraft},
    names::label_of,
    plan::{AccessPoint, SERVICE_LABEL},
    ports::ProjectPorts,
};

pub(crate) fn protocol_name(protocol: PortProtocol) -> &'static str {
    match protocol {
        PortProtocol::Tcp => "TCP",
        PortProtocol::Udp => "UDP",
        PortProtocol::Sctp => "SCTP",
    }
}

/// A port of a Service.
pub(crate) fn service_port(port: u16, target: u16, protocol: PortProtocol) -> Value {
    let protocol = protocol_name(protocol);
    let name = format!("{}-{port}", protocol.to_ascii_lowercase());
    json!({"name": name, "port": port, "targetPort": target, "protocol": protocol})
}

/// The container ports that a service declares.
pub(crate) fn known_ports(member: &PodMember) -> BTreeSet<(u16, PortProtocol)> {
    let written = member.service.ports.iter().chain(&member.service.expose);
    let of_host = member.extension.port.map(|port| (port, PortProtocol::Tcp));
    written.map(|port| (port.value.target, port.value.protocol)).chain(of_host).collect()
}

/// The published ports and HTTP hosts of a project.
pub(crate) struct ProjectAccessPoints<'a> {
    ports: ProjectPorts<'a>,
    /// The service for each host and path.
    routes: BTreeMap<(String, String), &'a str>,
    pub of_services: BTreeMap<&'a str, Vec<AccessPoint>>,
}

impl<'a> ProjectAccessPoints<'a> {
    pub fn new(ports: ProjectPorts<'a>) -> Self {
        Self { ports, routes: BTreeMap::new(), of_services: BTreeMap::new() }
    }

    /// Adds the Services for `ports`, and returns the NetworkPolicy ingress rules that let their clients in.
    pub fn publish(&mut self, draft: &mut ProjectDraft, member: &PodMember<'a>) -> Vec<Value> {
        let published = self.ports.publish(draft, member);
        self.of_services.entry(member.name).or_default().extend(published.access_points);
        published.ingress_rules
    }

    fn add(&mut self, member: &PodMember<'a>, access_point: AccessPoint) {
        self.of_services.entry(member.name).or_default().push(access_point);
    }

    /// Adds the Ingress for `member`'s hostnames, and returns the NetworkPolicy rule that lets the gateway in. `leader`
    /// is the service that owns the pod's network.
    pub fn route(&mut self, draft: &mut ProjectDraft, member: &PodMember<'a>, leader: &PodMember) -> Option<Value> {
        const KEY: &str = "x-minipod.host";
        let extension = &member.extension;
        let location = &extension.hosts.first()?.location;
        let tcp: Vec<u16> =
            known_ports(member).iter().filter(|port| port.1 == PortProtocol::Tcp).map(|port| port.0).collect();
        let only = tcp.first().copied().filter(|_| tcp.len() == 1);
        let Some(port) = extension.port.or(only).or(tcp.contains(&HTTP_PORT).then_some(HTTP_PORT)) else {
            draft.diagnostics.refuse(
                location,
                member.key(KEY),
                "want `port` beside it, with the container's port for HTTP",
            );
            return None;
        };

        if leader.has_network_mode("none") {
            draft.diagnostics.refuse(
                location,
                member.key(KEY),
                "the service has no network: remove `network_mode: none`",
            );
        } else if leader.has_network_mode("host") {
            let message =
                format!("an administrator must run `minictl gateway set host-network-backends={}`", draft.namespace);
            draft.diagnostics.warn(location, member.key(KEY), message);
        }

        // The Ingress needs its own backend Service, because the main one may publish pods that are not ready.
        let backend = label_of(&[&member.id, "http"]);
        let spec =
            json!({"selector": {SERVICE_LABEL: leader.id}, "ports": [service_port(port, port, PortProtocol::Tcp)]});
        draft.add_service_object(member, Kind::Service, &backend, (location, KEY), json!({"spec": spec}));

        let path = extension.path.as_deref().unwrap_or("/");
        let service = json!({"name": backend, "port": {"number": port}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": {"service": service}}]);
        let mut rules = Vec::new();
        let mut with_tls = Vec::new();

        for Located { value: host, location, .. } in &extension.hosts {
            if let Some(other) = self.routes.insert((host.clone(), path.to_owned()), member.name) {
                draft.diagnostics.refuse(
                    location,
                    member.key(KEY),
                    format!("the service {other} has this host already: add a `path`"),
                );
            }

            rules.push(json!({"host": host, "http": {"paths": paths}}));
            // A host in `tls` is redirected to port 443, which a local development cluster (`minictl up`) does not
            // serve.
            if host != "localhost" && !host.ends_with(".localhost") {
                with_tls.push(host);
            }
            self.add(member, AccessPoint::Host { host: host.clone(), path: path.to_owned() });
        }

        let mut spec = json!({"ingressClassName": CLASS, "rules": rules});
        if !with_tls.is_empty() {
            spec["tls"] = json!([{"hosts": with_tls}]);
        }

        draft.add_service_object(member, Kind::Ingress, &member.id, (location, KEY), json!({"spec": spec}));
        let gateway = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": NAMESPACE}},
            "podSelector": {"matchLabels": {POD_LABEL_KEY: POD_LABEL_VALUE}},
        });
        Some(json!({"from": [gateway], "ports": [{"port": port, "protocol": "TCP"}]}))
    }
}
