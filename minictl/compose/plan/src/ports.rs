//! Translates a Compose service's `ports` into LoadBalancer and NodePort Services: one of each type for every address.
//! Their annotations say where they are [published](minipod_proto::publishing).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use minipod_compose_file::{FileLocation, Located, PortMapping, PortProtocol};
use minipod_proto::Kind;
use minipod_proto::network_names::ALSO_AT_LOOPBACK;
use minipod_proto::publishing::{ADDRESS_ANNOTATION, ALL_NODES, NODES_ANNOTATION, Publication};
use minipod_routing::{HTTP_PORT, HTTPS_PORT};
use serde_json::{Value, json};

use crate::{
    access_points::{protocol_name, service_port},
    diagnostics::Diagnostics,
    draft::{PodMember, ProjectDraft},
    extension::ServiceExtension,
    names::label_of,
    networks,
    plan::{AccessPoint, SERVICE_LABEL},
    resources::NODE_LABEL,
};

/// The maximum number of published ports per service. Each costs a firewall rule on every node and an entry in two
/// objects.
const MAX_PORTS: usize = 2_000;

/// What `minictl compose up` has found out about the cluster. The default is a cluster that has none of the project's
/// Services yet and accepts them all.
#[derive(Debug, Clone, Default)]
pub struct ClusterPublishing {
    /// The names of the existing Services for which `up` has selected no nodes. `x-minipod.node` does not
    /// restrict them, because that would close ports which are in use.
    pub unrestricted: BTreeSet<String>,
    /// Why the cluster cannot restrict a Service to some nodes or to an address, by the name of the Service.
    pub refusals: BTreeMap<String, String>,
    /// The addresses of the nodes in the pod network. A connection to one node's 127.0.0.1 reaches the pods of other
    /// nodes from that address.
    pub bridge_addresses: Vec<Ipv4Addr>,
}

/// The published ports of a project.
pub(crate) struct ProjectPorts<'a> {
    cluster: &'a ClusterPublishing,
    /// The project's `x-minipod.publish_on`.
    default_selector: Option<String>,
    /// Whether a service sets `x-minipod.host`. The gateway (minipod's ingress proxy) then occupies ports 80 and 443 on
    /// each node.
    has_gateway: bool,
    taken: BTreeMap<(u16, PortProtocol), Vec<PortUser<'a>>>,
}

/// A use of a port number on the nodes.
#[derive(Clone, Copy, PartialEq)]
struct PortUser<'a> {
    service: &'a str,
    address: Option<Ipv4Addr>,
    target: u16,
}

/// The result for one Compose service.
#[derive(Default)]
pub(crate) struct PublishedPorts {
    pub access_points: Vec<AccessPoint>,
    /// The NetworkPolicy ingress rules that let the clients in.
    pub ingress_rules: Vec<Value>,
}

/// Identifies one of a Compose service's Services.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PortGroup {
    /// `None`: all addresses of a node but 127.0.0.1.
    address: Option<Ipv4Addr>,
    /// Whether the cluster chooses the port numbers.
    has_node_ports: bool,
}

impl PortGroup {
    fn is_loopback(self) -> bool {
        self.address == Some(Ipv4Addr::LOCALHOST)
    }

    fn service_name(self, member: &PodMember) -> String {
        let purpose = if self.has_node_ports { "node-ports" } else { "published" };
        match self.address {
            Some(address) => label_of(&[&member.id, purpose, &address.to_string()]),
            None => label_of(&[&member.id, purpose]),
        }
    }
}

/// What becomes of one entry of `ports`.
enum PortOutcome {
    /// The port is published, with this number unless the cluster chooses it.
    Published(PortGroup, Option<u16>),
    /// A loopback port that only `minictl port-forward` can provide.
    Forwarded,
    Skipped,
}

impl<'a> ProjectPorts<'a> {
    pub fn new(cluster: &'a ClusterPublishing, default_selector: Option<String>, has_gateway: bool) -> Self {
        Self { cluster, default_selector, has_gateway, taken: BTreeMap::new() }
    }

    /// Adds the Services for `ports`.
    pub fn publish(&mut self, draft: &mut ProjectDraft, member: &PodMember<'a>) -> PublishedPorts {
        let mut published = PublishedPorts::default();
        let Some(first) = member.service.ports.first().map(|port| &port.location) else { return published };
        if member.has_network_mode("host") || networks::is_isolated(draft, member) {
            let reason = "Docker publishes no port with `network_mode: host` or `none`, or with only internal networks";
            draft.diagnostics.without_effect(first, member.key("ports"), reason);
            return published;
        }

        if let Some(port) = member.service.ports.get(MAX_PORTS) {
            let message = format!("want at most {MAX_PORTS} ports: for a larger range, use `network_mode: host`");
            draft.diagnostics.refuse(&port.location, member.key("ports"), message);
            return published;
        }

        let mut groups: BTreeMap<PortGroup, Vec<Value>> = BTreeMap::new();
        let mut open = BTreeSet::new();
        let mut open_to_nodes = BTreeSet::new();
        for written in &member.service.ports {
            let PortMapping { target, protocol, .. } = written.value;
            let (group, port) = match self.place(draft, member, written) {
                PortOutcome::Published(group, port) => (group, port),
                PortOutcome::Forwarded if protocol == PortProtocol::Tcp => {
                    let port = written.value.published.as_ref().map(|range| *range.start()).filter(|port| *port > 0);
                    published.access_points.push(AccessPoint::Forwarded { port: port.unwrap_or(target), target });
                    continue;
                }
                PortOutcome::Forwarded | PortOutcome::Skipped => continue,
            };

            let entry = service_port(port.unwrap_or(target), target, protocol);
            let entries = groups.entry(group).or_default();
            if group.has_node_ports && entries.contains(&entry) {
                continue;
            }
            entries.push(entry);

            let opened = if group.is_loopback() { &mut open_to_nodes } else { &mut open };
            opened.insert((target, protocol));
            let service_object = group.service_name(member);
            published.access_points.push(AccessPoint::Published { service_object, port, target, protocol });
        }

        for (group, ports) in groups {
            self.add_service(draft, member, group, &ports, first);
        }
        published.ingress_rules = self.ingress_rules(&open, &open_to_nodes);
        published
    }

    /// A loopback port stays closed to the pods of other projects. A policy never blocks a pod's own node.
    fn ingress_rules(
        &self,
        open: &BTreeSet<(u16, PortProtocol)>,
        open_to_nodes: &BTreeSet<(u16, PortProtocol)>,
    ) -> Vec<Value> {
        let mut rules = Vec::new();
        if !open.is_empty() {
            rules.push(json!({"ports": policy_ports(open)}));
        }

        let nodes = &self.cluster.bridge_addresses;
        if !open_to_nodes.is_empty() && !nodes.is_empty() {
            let peers: Vec<Value> =
                nodes.iter().map(|node| json!({"ipBlock": {"cidr": format!("{node}/32")}})).collect();
            rules.push(json!({"from": peers, "ports": policy_ports(open_to_nodes)}));
        }
        rules
    }

    fn add_service(
        &self,
        draft: &mut ProjectDraft,
        member: &PodMember,
        group: PortGroup,
        ports: &[Value],
        location: &FileLocation,
    ) {
        let name = group.service_name(member);
        let mut nodes = self.node_selector(draft, member, group);
        if let Some(reason) = self.cluster.refusals.get(&name) {
            if group.address.is_none() && nodes.as_deref().map(str::trim) == Some(ALL_NODES) {
                nodes = None;
            } else {
                let message = format!(
                    "cannot restrict where the ports are published: {reason}. To publish them on all nodes, give them \
                     no address and set `x-minipod: {{publish_on: '*'}}`"
                );
                draft.diagnostics.refuse(location, member.key("ports"), message);
            }
        }

        let selector = json!({SERVICE_LABEL: member.id});
        let spec = if group.has_node_ports {
            json!({"type": "NodePort", "selector": selector, "ports": ports})
        } else {
            // NodePorts would expose the service on ports that the file does not declare.
            json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "selector": selector, "ports": ports})
        };

        let mut fields = json!({"spec": spec});
        if let Some(nodes) = nodes {
            fields["metadata"]["annotations"][NODES_ANNOTATION] = nodes.into();
        }
        if let Some(address) = group.address {
            fields["metadata"]["annotations"][ADDRESS_ANNOTATION] = address.to_string().into();
        } else {
            fields["metadata"]["annotations"][ALSO_AT_LOOPBACK] = "true".into();
        }
        draft.add_service_object(member, Kind::Service, &name, (location, "ports"), fields);
    }

    /// The selector for the nodes that publish a group. An address other than 127.0.0.1 identifies its node already.
    fn node_selector(&self, draft: &mut ProjectDraft, member: &PodMember, group: PortGroup) -> Option<String> {
        if let Some(own) = &member.extension.publish_on {
            return Some(own.value.clone());
        }
        if group.address.is_none() && self.default_selector.is_some() {
            return self.default_selector.clone();
        }
        if group.address.is_some() && !group.is_loopback() {
            return None;
        }

        let node = member.extension.node.as_ref()?;
        let selector =
            if group.is_loopback() { nodes_of_project(draft)? } else { format!("{NODE_LABEL}={}", node.value) };
        if !self.cluster.unrestricted.contains(&group.service_name(member)) {
            return Some(selector);
        }

        let message = format!(
            "does not restrict the ports, because they are open already. To restrict them, add \
             `publish_on: {selector}`"
        );
        draft.diagnostics.warn(&node.location, member.key("x-minipod.node"), message);
        None
    }

    /// Decides at which address and with which number a port is published.
    fn place(
        &mut self,
        draft: &mut ProjectDraft,
        member: &PodMember<'a>,
        written: &Located<PortMapping>,
    ) -> PortOutcome {
        let mapping = &written.value;
        let location = &written.location;
        let key = member.key("ports");

        let address = match mapping.host_ip.map(|address| address.to_canonical()) {
            None => None,
            Some(address) if address.is_unspecified() => {
                if address.is_ipv6() {
                    draft.diagnostics.warn(location, &key, "a port on [::] opens on the nodes' IPv4 addresses instead");
                }
                None
            }
            Some(IpAddr::V4(address)) if Publication::parse(None, Some(&address.to_string())).is_ok() => Some(address),
            Some(address) if address.is_loopback() => {
                let message = "is not published: of the loopback addresses, only 127.0.0.1 can have ports";
                draft.diagnostics.warn(location, key, message);
                return PortOutcome::Forwarded;
            }
            Some(address) => {
                let kind = if address.is_ipv6() { "an IPv6 address" } else { "a link-local or multicast address" };
                let message = format!("found {kind}, want 127.0.0.1, an IPv4 address of a node, or no address");
                draft.diagnostics.refuse(location, key, message);
                return PortOutcome::Skipped;
            }
        };

        let range = mapping.published.clone().filter(|range| *range.start() > 0);
        let group = PortGroup { address, has_node_ports: range.is_none() };
        if group.is_loopback()
            && let Some(reason) = self.cluster.refusals.get(&group.service_name(member))
        {
            draft.diagnostics.warn(location, key, format!("a port on 127.0.0.1 is not published: {reason}"));
            return PortOutcome::Forwarded;
        }

        if mapping.is_host_mode {
            let reason = "`mode: host` has no effect: `x-minipod.publish_on` chooses the nodes that answer at the port";
            draft.diagnostics.note(location, key, reason);
        }

        let Some(range) = range else { return PortOutcome::Published(group, None) };
        let is_free = |port: &u16| self.rival(*port, mapping.protocol, address).is_none();
        let port = range.clone().find(is_free).unwrap_or(*range.start());
        if self.has_gateway && mapping.protocol == PortProtocol::Tcp && [HTTP_PORT, HTTPS_PORT].contains(&port) {
            return yield_to_gateway(draft, member, group, location);
        }

        let user = PortUser { service: member.name, address, target: mapping.target };
        match self.rival(port, mapping.protocol, address) {
            None => {
                self.taken.entry((port, mapping.protocol)).or_default().push(user);
                return PortOutcome::Published(group, Some(port));
            }
            // Files often list a port twice, for IPv4 and IPv6.
            Some(rival) if rival == user => {}
            Some(rival) => {
                let message = format!("the service {} has this port already: choose another", rival.service);
                draft.diagnostics.refuse(location, member.key("ports"), message);
            }
        }
        PortOutcome::Skipped
    }

    /// The earlier use of a port that rules out its use at this address.
    fn rival(&self, port: u16, protocol: PortProtocol, address: Option<Ipv4Addr>) -> Option<PortUser<'a>> {
        let overlaps = |user: &&PortUser| match (user.address, address) {
            (Some(one), Some(other)) => one == other,
            (Some(only), None) | (None, Some(only)) => !only.is_loopback(),
            (None, None) => true,
        };
        self.taken.get(&(port, protocol))?.iter().find(overlaps).copied()
    }
}

/// The selector for the nodes on which a service of the project may run. `None`: on any node.
fn nodes_of_project(draft: &ProjectDraft) -> Option<String> {
    let mut nodes = BTreeSet::new();
    for service in draft.project.services.values() {
        // A service that uses the network of another one runs in its pod.
        if service.network_mode.as_ref().is_none_or(|mode| !mode.value.starts_with("service:")) {
            let extension =
                ServiceExtension::read(service.minipod.as_ref(), String::new(), &mut Diagnostics::default());
            nodes.insert(extension.node?.value);
        }
    }

    Some(match &Vec::from_iter(nodes)[..] {
        [only] => format!("{NODE_LABEL}={only}"),
        several => format!("{NODE_LABEL} in ({})", several.join(",")),
    })
}

fn policy_ports(ports: &BTreeSet<(u16, PortProtocol)>) -> Vec<Value> {
    ports.iter().map(|(port, protocol)| json!({"port": port, "protocol": protocol_name(*protocol)})).collect()
}

/// Reports a port that the gateway needs at all addresses of the nodes.
fn yield_to_gateway(
    draft: &mut ProjectDraft,
    member: &PodMember,
    group: PortGroup,
    location: &FileLocation,
) -> PortOutcome {
    let key = member.key("ports");
    if group.is_loopback() {
        draft.diagnostics.warn(location, key, "is not published: the gateway has this port, also on 127.0.0.1");
        return PortOutcome::Forwarded;
    }

    if group.address.is_some() {
        let message = "the gateway needs the ports 80 and 443 at all addresses for the hosts of x-minipod: choose \
                       another port";
        draft.diagnostics.refuse(location, key, message);
    } else if member.extension.hosts.is_empty() {
        let message = "the gateway needs the ports 80 and 443 for the hosts of x-minipod: give this service a host \
                       too, or another port";
        draft.diagnostics.refuse(location, key, message);
    } else {
        draft.diagnostics.warn(
            location,
            key,
            "the gateway has this port, so the service answers there only for its hosts",
        );
    }
    PortOutcome::Skipped
}

/// Points out a service's `publish_on` that restricts less than it seems to.
pub(crate) fn check_selector(draft: &mut ProjectDraft, member: &PodMember) {
    let Some(selector) = &member.extension.publish_on else { return };
    let key = member.key("x-minipod.publish_on");
    if member.service.ports.is_empty() || member.has_network_mode("host") {
        draft.diagnostics.without_effect(&selector.location, key, "it applies only to published `ports`");
    } else if !member.extension.hosts.is_empty() {
        draft.diagnostics.warn(
            &selector.location,
            key,
            "applies only to `ports`, not to the gateway that serves `host`",
        );
    }
}
