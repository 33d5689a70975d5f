//! Exposes Compose services outside the cluster: `ports` become Services, and `x-minipod.host` becomes an Ingress. Each
//! published port or HTTP hostname is an *access point*.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{Located, PortMapping, PortProtocol};
use minipod_proto::Kind;
use minipod_routing::{CLASS, HTTP_PORT, HTTPS_PORT, NAMESPACE, POD_LABEL_KEY, POD_LABEL_VALUE};
use serde_json::{Value, json};

use crate::{
    draft::{PodMember, ProjectDraft},
    names::label_of,
    networks,
    plan::{AccessPoint, SERVICE_LABEL},
};

/// The maximum number of published ports per service. Each costs a firewall rule on every node and an entry in two
/// objects.
const MAX_PORTS: usize = 2_000;

fn protocol_name(protocol: PortProtocol) -> &'static str {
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
#[derive(Default)]
pub(crate) struct ProjectAccessPoints<'a> {
    /// Whether a service sets `x-minipod.host`. The gateway (minipod's ingress proxy) then occupies ports 80 and 443 on
    /// each node.
    pub has_gateway: bool,
    /// Maps each published port to its service and container port.
    pub ports: BTreeMap<(u16, PortProtocol), (&'a str, u16)>,
    /// The service for each host and path.
    pub routes: BTreeMap<(String, String), &'a str>,
    pub of_services: BTreeMap<&'a str, Vec<AccessPoint>>,
}

impl<'a> ProjectAccessPoints<'a> {
    /// Adds the Services for `ports`, and returns the NetworkPolicy ingress rule that lets their clients in.
    pub fn publish(&mut self, draft: &mut ProjectDraft, member: &PodMember<'a>) -> Option<Value> {
        let first = &member.service.ports.first()?.location;
        if member.has_network_mode("host") || networks::is_isolated(draft, member) {
            let reason = "Docker publishes no port with `network_mode: host` or `none`, or with only internal networks";
            draft.diagnostics.without_effect(first, member.key("ports"), reason);
            return None;
        }

        if let Some(port) = member.service.ports.get(MAX_PORTS) {
            let message = format!("want at most {MAX_PORTS} ports: for a larger range, use `network_mode: host`");
            draft.diagnostics.refuse(&port.location, member.key("ports"), message);
            return None;
        }

        let fixed_name = label_of(&[&member.id, "published"]);
        let any_name = label_of(&[&member.id, "node-ports"]);
        let mut fixed = Vec::new();
        let mut any = Vec::new();
        let mut open = BTreeSet::new();
        let mut without_number = BTreeSet::new();

        for written in &member.service.ports {
            let PortMapping { target, protocol, .. } = written.value;
            let Some(port) = self.node_port(draft, member, written) else { continue };
            match port {
                Some(port) => fixed.push(service_port(port, target, protocol)),
                None if without_number.insert((target, protocol)) => any.push(service_port(target, target, protocol)),
                None => continue,
            }

            open.insert((target, protocol));
            let service_object = if port.is_some() { fixed_name.clone() } else { any_name.clone() };
            self.add(member, AccessPoint::Published { service_object, port, target, protocol });
        }

        let selector = json!({SERVICE_LABEL: member.id});
        if !fixed.is_empty() {
            // NodePorts would expose the service on ports that the file does not declare.
            let spec = json!({
                "type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "selector": selector, "ports": fixed,
            });
            draft.add_service_object(member, Kind::Service, &fixed_name, (first, "ports"), json!({"spec": spec}));
        }

        if !any.is_empty() {
            let spec = json!({"type": "NodePort", "selector": selector, "ports": any});
            draft.add_service_object(member, Kind::Service, &any_name, (first, "ports"), json!({"spec": spec}));
        }

        let ports: Vec<_> =
            open.iter().map(|(port, protocol)| json!({"port": port, "protocol": protocol_name(*protocol)})).collect();
        (!ports.is_empty()).then(|| json!({"ports": ports}))
    }

    fn add(&mut self, member: &PodMember<'a>, access_point: AccessPoint) {
        self.of_services.entry(member.name).or_default().push(access_point);
    }

    /// `None` if the port is not published, and `Some(None)` if the cluster chooses its number.
    fn node_port(
        &mut self,
        draft: &mut ProjectDraft,
        member: &PodMember<'a>,
        written: &Located<PortMapping>,
    ) -> Option<Option<u16>> {
        let mapping = &written.value;
        let location = &written.location;
        let key = member.key("ports");
        let target = mapping.target;
        let protocol = mapping.protocol;
        let range = mapping.published.clone().filter(|range| *range.start() > 0);

        match mapping.host_ip.map(|address| address.to_canonical()) {
            Some(address) if address.is_loopback() => {
                draft.diagnostics.note(
                    location,
                    key,
                    "a port on a loopback address is not published. `minictl port-forward` reaches it",
                );

                let port = range.map_or(target, |range| *range.start());
                if protocol == PortProtocol::Tcp {
                    self.add(member, AccessPoint::Loopback { port, target });
                }
                return None;
            }
            Some(address) if !address.is_unspecified() => {
                let message = "a published port answers at all addresses of all nodes: remove the address, or write \
                               127.0.0.1 to keep the port closed";
                draft.diagnostics.refuse(location, key, message);
                return None;
            }
            _ => {}
        }

        if mapping.is_host_mode {
            draft.diagnostics.note(location, &key, "`mode: host` has no effect: every node answers at the port");
        }

        let Some(range) = range else { return Some(None) };
        let port = range.clone().find(|port| !self.ports.contains_key(&(*port, protocol))).unwrap_or(*range.start());
        if self.has_gateway && protocol == PortProtocol::Tcp && [HTTP_PORT, HTTPS_PORT].contains(&port) {
            if member.extension.hosts.is_empty() {
                let message = "the gateway needs the ports 80 and 443 for the hosts of x-minipod: give this service a \
                               host too, or another port";
                draft.diagnostics.refuse(location, key, message);
            } else {
                draft.diagnostics.note(
                    location,
                    key,
                    "the gateway has this port, so the service answers there only for its hosts",
                );
            }
            return None;
        }

        match self.ports.insert((port, protocol), (member.name, target)) {
            None => return Some(Some(port)),
            // Files often list a port twice, for IPv4 and IPv6.
            Some(same) if same == (member.name, target) => {}
            Some((other, _)) => draft.diagnostics.refuse(
                location,
                key,
                format!("the service {other} has this port already: choose another"),
            ),
        }

        None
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
            draft.diagnostics.note(location, member.key(KEY), message);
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
