//! Describes where Services are [published](minipod_proto::publishing), and where a node is.

use std::net::Ipv4Addr;

use minipod_api_types::{Service, ServiceType, service_traffic};
use minipod_proto::Resource;
use minipod_proto::publishing::{
    self, NODES_ANNOTATION, NOT_PUBLISHED, PUBLIC_LABEL, Publication, SITE_LABEL, is_public_address,
};
use minipod_proto::v1::{Node, Object};
use minipod_routing::pool::Pool;

/// Maximum number of items in one of the lists of a message.
const MAX_NAMED: usize = 5;

/// An address at which a node publishes a Service.
#[derive(Debug, Clone)]
pub struct PublishedAddress<'a> {
    /// The node that has the address.
    pub node: &'a Node,
    /// The address itself.
    pub address: Ipv4Addr,
    /// Whether the internet reaches it.
    pub is_public: bool,
}

impl PublishedAddress<'_> {
    /// Whether the host firewall decides about connections to this address.
    pub fn is_filtered(&self) -> bool {
        !self.address.is_loopback() && self.node.network().is_some_and(|network| network.filters_forwarded_ports)
    }
}

impl std::fmt::Display for PublishedAddress<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (node {})", self.address, self.node.name())
    }
}

/// The known addresses at which these nodes publish a Service.
pub fn addresses<'a>(publication: &Publication, nodes: &'a [Node]) -> Vec<PublishedAddress<'a>> {
    let mut all = Vec::new();
    for node in nodes.iter().filter(|node| publication.is_on(node)) {
        let own = publishing::ipv4_addresses(node);
        // On a node that is only labelled as public, a router may forward the internet to any address.
        let is_forwarded = !own.iter().any(|address| is_public_address((*address).into()));
        let is_public_node = publishing::is_public(node);

        for address in publication.address.map_or(own, |only| vec![only]) {
            let is_exposed = is_public_address(address.into()) || (is_forwarded && !address.is_loopback());
            all.push(PublishedAddress { node, address, is_public: is_public_node && is_exposed });
        }
    }
    all
}

/// The first few items, separated by commas, and the number of the others.
pub fn short_list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match items.split_at_checked(MAX_NAMED) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

/// The message of a Service's condition [`NOT_PUBLISHED`].
pub fn not_published(service: &Service) -> Option<&str> {
    let condition = service.status.conditions.iter().find(|condition| condition.r#type == NOT_PUBLISHED)?;
    Some(&condition.message)
}

/// The addresses in the status of a LoadBalancer.
pub(crate) fn listed_addresses(service: &Service) -> impl Iterator<Item = &str> {
    let entries = service.status.load_balancer.ingress.iter();
    entries.map(|entry| if entry.ip.is_empty() { entry.hostname.as_str() } else { entry.ip.as_str() })
}

/// The lines of `minictl why` that say where a Service answers outside the cluster. `nodes` is `None` if the user may
/// not read them.
pub(crate) fn service_lines(object: &Object, nodes: Option<&[Node]>, pool: &Pool) -> Vec<String> {
    let service = Service::of(object);
    let is_exposed = matches!(service.spec.r#type, ServiceType::LoadBalancer | ServiceType::NodePort);
    let Ok(publication) = Publication::of(object.meta()) else { return Vec::new() };
    if !is_exposed || not_published(&service).is_some() || service_traffic::other_proxy(object.meta()).is_some() {
        return Vec::new();
    }

    let Some(nodes) = nodes else { return lines_without_nodes(&service) };
    let mut lines = Vec::new();
    let virtual_ip = pool.address_of(&object.key());
    lines.extend(virtual_ip.map(virtual_ip_line));

    let external_ips = service.spec.external_ips.iter().filter(|ip| ip.parse().is_ok_and(is_public_ipv4));
    for address in external_ips.take(MAX_NAMED) {
        lines.push(format!("  public: its own ports at the external IP {address}, which no annotation restricts"));
    }

    let listed: Vec<&str> = listed_addresses(&service).collect();
    let mut on_nodes = addresses(&publication, nodes);
    if listed == [service.spec.load_balancer_ip.as_str()] && virtual_ip.is_none() {
        on_nodes.retain(|published| published.address.to_string() == listed[0]);
    }

    let is_listed = |published: &PublishedAddress| listed.contains(&published.address.to_string().as_str());
    let serving: Vec<&str> =
        on_nodes.iter().filter(|published| is_listed(published)).map(|published| published.node.name()).collect();
    let is_balancer_on_nodes = service.spec.load_balancer_class.is_none() && !serving.is_empty();
    if is_balancer_on_nodes && service.status.conditions.iter().any(|condition| condition.r#type == "PortConflict") {
        // The condition names the other nodes. A public one stays listed, because the node ports are open there.
        on_nodes.retain(|published| published.is_public || serving.contains(&published.node.name()));
    }

    let mut ports = Vec::new();
    for port in &service.spec.ports {
        ports.extend(is_balancer_on_nodes.then(|| format!("{}/{}", port.protocol, port.port)));
        ports.extend((port.node_port != 0).then(|| format!("{}/{}", port.protocol, port.node_port)));
    }
    if ports.is_empty() || on_nodes.is_empty() {
        return lines;
    }

    let ports = short_list(ports);
    lines.push(format!("  it publishes {ports} at {}", short_list(&on_nodes)));

    let (filtered, unfiltered): (Vec<_>, Vec<_>) = on_nodes.iter().partition(|published| published.is_filtered());
    if !filtered.is_empty() {
        let filtered = short_list(filtered);
        lines.push(format!("  a host firewall filters them at {filtered}, and must allow the clients"));
        lines.extend(opening_commands(&service, &on_nodes, is_balancer_on_nodes || virtual_ip.is_some()));
    }

    let public: Vec<&PublishedAddress> = unfiltered.into_iter().filter(|published| published.is_public).collect();
    if !public.is_empty() {
        lines.push(format!("  public: {ports} at {}. No host firewall filters them there", short_list(public)));
        if publication == Publication::default() {
            let meta = object.meta();
            lines.push(format!(
                "  to keep it private: minictl annotate service/{} -n {} {NODES_ANNOTATION}={PUBLIC_LABEL}=false",
                meta.name, meta.namespace
            ));
        }
    }
    lines
}

/// A line for each kind of firewall at these addresses, with the commands that open the Service's main ports.
pub fn opening_commands(service: &Service, addresses: &[PublishedAddress], is_balancer: bool) -> Vec<String> {
    let filtered = addresses.iter().filter(|published| published.is_filtered());
    let firewalls = filtered.filter_map(|published| Some(published.node.network()?.host_firewall.as_str()));

    let mut lines = Vec::new();
    for firewall in std::collections::BTreeSet::from_iter(firewalls) {
        let commands = service.spec.ports.iter().take(MAX_NAMED).filter_map(|port| {
            let number = if is_balancer { port.port } else { port.node_port };
            publishing::firewall_command(firewall, port.protocol.as_str(), number)
        });
        lines.extend(commands.map(|command| format!("  to allow it with {firewall}: {command}")));
    }

    lines
}

fn is_public_ipv4(address: Ipv4Addr) -> bool {
    is_public_address(address.into())
}

fn virtual_ip_line(address: Ipv4Addr) -> String {
    let public = if is_public_address(address.into()) { ", which is public" } else { "" };
    format!(
        "  it has the virtual IP {address}{public}. Its own ports are closed at the nodes' addresses; the annotation \
         {NODES_ANNOTATION} moves it there"
    )
}

/// What the status alone says.
fn lines_without_nodes(service: &Service) -> Vec<String> {
    let listed: Vec<&str> = listed_addresses(service).collect();
    if listed.is_empty() {
        return Vec::new();
    }

    let ports = short_list(service.spec.ports.iter().map(|port| format!("{}/{}", port.protocol, port.port)));
    let mut lines = vec![format!("  it publishes {ports} at {}", short_list(&listed))];
    let public: Vec<&str> = listed.into_iter().filter(|listed| listed.parse().is_ok_and(is_public_address)).collect();
    if !public.is_empty() && service.spec.load_balancer_class.is_none() {
        lines.push(format!("  public: {ports} at {}. Only a firewall keeps clients out there", short_list(public)));
    }
    lines
}

/// A node's site, whether it is public, and which Services it publishes.
pub(crate) fn node_line(node: &Node) -> String {
    let labels = &node.meta().labels;
    let origin = |key: &str| if labels.contains_key(key) { "label" } else { "detected" };

    let site = match publishing::site(node) {
        Some(site) => format!("site {site} ({})", origin(SITE_LABEL)),
        None => "site unknown".to_owned(),
    };
    let reach = if publishing::is_public(node) { "public" } else { "not public" };
    let services = if Publication::default().is_on(node) {
        "all Services that do not choose other nodes"
    } else {
        "only the Services that ask for it"
    };
    format!("node {}: {site}, {reach} ({}), publishes {services}", node.name(), origin(PUBLIC_LABEL))
}

#[cfg(test)]
pub(crate) mod tests {
    use minipod_proto::v1::{NodeAddress, NodeNetwork};
    use minipod_proto::{Kind, manifest};

    use super::*;

    /// `addresses` begins with the InternalIP, and `labels` are `KEY=VALUE` words.
    pub fn node(name: &str, addresses: &str, labels: &str) -> Node {
        let addresses: Vec<String> = addresses.split(' ').map(str::to_owned).collect();
        let mut node = Node::default();
        name.clone_into(&mut node.meta_mut().name);
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: addresses[0].clone() }];
        node.status_mut().network = Some(Box::new(NodeNetwork { machine_addresses: addresses, ..Default::default() }));

        for (key, value) in labels.split_whitespace().filter_map(|label| label.split_once('=')) {
            node.meta_mut().labels.insert(key.to_owned(), value.to_owned());
        }
        node
    }

    #[test]
    fn an_address_is_public_by_its_range_or_by_the_label_of_its_node() {
        for (own, labels, only, want) in [
            ("10.0.0.5 203.0.113.5", "", None, "203.0.113.5"),
            ("10.0.0.5 203.0.113.5", "", Some("10.0.0.5"), ""),
            ("203.0.113.5", "minipod.dev/public=false", None, ""),
            ("203.0.113.5", "minipod.dev/publish=requested", None, ""),
            ("10.0.0.5", "minipod.dev/public=true", None, "10.0.0.5"),
            ("10.0.0.5", "minipod.dev/public=true", Some("127.0.0.1"), ""),
        ] {
            let nodes = [node("a", own, labels)];
            let found = addresses(&Publication::parse(None, only).expect("valid"), &nodes);
            let public = found.iter().filter(|published| published.is_public).map(|published| published.address);
            assert_eq!(short_list(public), want, "{own} {labels} {only:?}");
        }
    }

    fn service(annotations: &str, spec: &str, listed: &str) -> Object {
        let text = format!(
            "{{metadata: {{name: db, namespace: shop, annotations: {{{annotations}}}}}, spec: {{{spec}}}, \
             status: {{loadBalancer: {{ingress: [{listed}]}}}}}}"
        );
        Object::from_json(Kind::Service, manifest::parse_value(&text).expect("YAML")).expect("a Service")
    }

    #[test]
    fn why_names_the_public_ports_of_a_service() {
        const BALANCER: &str = "type: LoadBalancer, ports: [{port: 5432, protocol: TCP}]";
        const NODE_PORT: &str = "type: NodePort, ports: [{port: 53, protocol: UDP, nodePort: 30053}]";
        const HOME: &str = "{ip: 192.168.1.5}";
        const PRIVATE: &str = "minipod.dev/publish-on: minipod.dev/public=false";
        let nodes = [node("home", "192.168.1.5", ""), node("cloud", "203.0.113.5", "")];

        for (annotations, spec, listed, want) in [
            (
                "",
                BALANCER,
                HOME,
                &["at 192.168.1.5 (node home), 203", "public: TCP/5432 at 203.0.113.5", "private"][..],
            ),
            (
                "",
                NODE_PORT,
                "",
                &["publishes UDP/30053 at", "public: UDP/30053 at 203.0.113.5 (node cloud)", "private"],
            ),
            (PRIVATE, BALANCER, HOME, &["it publishes TCP/5432 at 192.168.1.5 (node home)"]),
            ("minipod.dev/publish-at: 127.0.0.1", BALANCER, "{ip: 127.0.0.1}", &["127.0.0.1 (node cloud)"]),
            ("", BALANCER, "{ip: 198.51.100.1}", &[]),
            ("", "ports: [{port: 80}]", "", &[]),
        ] {
            let lines = service_lines(&service(annotations, spec, listed), Some(&nodes), &Pool::default());
            let is_right = lines.len() == want.len() && lines.iter().zip(want).all(|(line, part)| line.contains(part));
            assert!(is_right, "{annotations} {spec}: {lines:#?}");
        }

        let pool = Pool { given: [("shop/db".to_owned(), [192, 168, 1, 200].into())].into(), ..Pool::default() };
        let lines = service_lines(&service("", BALANCER, "{ip: 192.168.1.200}"), Some(&nodes), &pool);
        assert!(matches!(&lines[..], [line] if line.contains("minipod.dev/publish-on moves it")), "{lines:?}");

        let lines = service_lines(&service("", BALANCER, "{ip: 10.0.0.5}, {ip: 203.0.113.5}"), None, &Pool::default());
        assert!(lines[1].starts_with("  public: TCP/5432 at 203.0.113.5."), "{lines:?}");
    }

    #[test]
    fn why_names_external_ips_firewalls_and_lost_ports() {
        const BALANCER: &str = "type: LoadBalancer, ports: [{port: 5432, protocol: TCP}]";
        let mut nodes = [node("home", "192.168.1.5", ""), node("pi", "192.168.1.6", "")];
        let text = |service: &Object, nodes: &[Node]| service_lines(service, Some(nodes), &Pool::default()).join("\n");

        let external = service("", &format!("{BALANCER}, externalIPs: [203.0.113.5]"), "{ip: 192.168.1.5}");
        assert!(text(&external, &nodes).starts_with("  public: its own ports at the external IP 203.0.113.5"));

        let yaml = format!(
            "{{metadata: {{name: db}}, spec: {{{BALANCER}}}, status: {{conditions: [{{type: PortConflict}}], \
             loadBalancer: {{ingress: [{{ip: 192.168.1.5}}]}}}}}}"
        );
        let lost = Object::from_json(Kind::Service, manifest::parse_value(&yaml).expect("YAML")).expect("a Service");
        assert_eq!(text(&lost, &nodes), "  it publishes TCP/5432 at 192.168.1.5 (node home)");

        nodes[0].status_mut().network.get_or_insert_default().filters_forwarded_ports = true;
        assert!(text(&lost, &nodes).contains("a host firewall filters them at 192.168.1.5 (node home)"));

        "ufw".clone_into(&mut nodes[0].status_mut().network.get_or_insert_default().host_firewall);
        let pool = Pool { given: [("shop/db".to_owned(), [192, 168, 1, 200].into())].into(), ..Pool::default() };
        let spec = "type: LoadBalancer, ports: [{port: 5432, protocol: TCP, nodePort: 31000}]";
        let lines = service_lines(&service("", spec, "{ip: 192.168.1.200}"), Some(&nodes), &pool);
        assert!(lines.iter().any(|line| line.ends_with("ufw allow 5432/tcp")), "{lines:?}");
    }

    #[test]
    fn a_node_shows_its_site_and_what_it_publishes() {
        let labelled = node("a", "203.0.113.5", "minipod.dev/site=cloud minipod.dev/publish=requested");
        let want = "node a: site cloud (label), public (detected), publishes only the Services that ask for it";
        assert_eq!(node_line(&labelled), want);
        assert!(node_line(&node("a", "10.0.0.5", "")).starts_with("node a: site unknown, not public (detected)"));
    }
}
