//! Finds out where the cluster can and will publish a Compose project's ports, and warns before one becomes public.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use minictl_core::commands::apply::LAST_APPLIED;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_stderr};
use minictl_core::error::CliError;
use minictl_core::network::address::read_pool;
use minictl_core::network::view::publication::{self, short_list};
use minictl_core::view::text;
use minipod_api_types::{Service, ServiceType};
use minipod_client::{ClientError, Query};
use minipod_compose::ClusterPublishing;
use minipod_proto::Kind;
use minipod_proto::publishing::{ADDRESS_ANNOTATION, NODES_ANNOTATION, PUBLIC_LABEL, Publication, is_public_address};
use minipod_proto::v1::{Node, Object};
use minipod_routing::pool::Pool;
use minipod_routing::table::Range;
use serde_json::Value;

use super::changes::find_by_kind_and_name;
use super::closing::accepts_external_traffic;
use super::stored::service_of;

/// The parts of the cluster that decide where a port is open.
#[derive(Default)]
pub struct ClusterAddresses {
    /// `None` if the user may not read nodes.
    pub nodes: Option<Vec<Node>>,
    /// Empty if the user may not read it.
    pub pool: Pool,
}

/// A port of a Service. The cluster chooses the number of a node port, so `number` is then the container's.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Port {
    protocol: String,
    number: i64,
    is_node_port: bool,
}

impl std::fmt::Display for Port {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = if self.is_node_port { "a node port for " } else { "" };
        write!(f, "{prefix}{}/{}", self.protocol, self.number)
    }
}

/// Whether an object is one of the Services for `ports`.
pub fn publishes_ports(object: &&Object) -> bool {
    object.kind_of() == Some(Kind::Service) && accepts_external_traffic(object)
}

impl ClusterAddresses {
    pub async fn read(connection: &Connection) -> Result<Self, CliError> {
        let all = Query::all();
        let (nodes, pool) = tokio::join!(connection.client.list::<Node>(&all), read_pool(&connection.client));
        let nodes = match nodes {
            Err(ClientError::Denied { .. }) => None,
            listed => Some(listed?.items),
        };
        Ok(Self { nodes, pool: pool.unwrap_or_default() })
    }

    /// What the translation needs to know, apart from the refusals. `stored` are the project's objects.
    pub fn for_translation(&self, stored: &[Object]) -> ClusterPublishing {
        let services = stored.iter().filter(publishes_ports);
        let unrestricted = services.filter(|service| !has_applied(service, NODES_ANNOTATION));
        let bridge_addresses: BTreeSet<Ipv4Addr> = self.nodes.iter().flatten().filter_map(bridge_address).collect();

        ClusterPublishing {
            unrestricted: unrestricted.map(|service| service.meta().name.clone()).collect(),
            refusals: BTreeMap::new(),
            bridge_addresses: bridge_addresses.into_iter().collect(),
        }
    }

    /// Prints a warning if the planned Services open a port at a public address.
    pub fn warn_about_new_ports(&self, planned: &[&Object], stored: &[Object]) {
        let lines = self.new_public_ports(planned, stored);
        if !lines.is_empty() {
            print_stderr!("\nwarning: these ports are about to open at public addresses:");
            for line in lines {
                print_stderr!("  {}", text::line(&line));
            }
            print_stderr!(
                "To restrict a port, give it an address,\n\
                 as in 127.0.0.1:8080:80, or set `x-minipod: {{publish_on: {PUBLIC_LABEL}=false}}`.\n"
            );
        }

        for line in self.firewall_lines(planned, stored) {
            print_stderr!("{}", text::line(&line));
        }

        if self.nodes.is_none() && planned.iter().any(|service| opens_port_everywhere(service, stored)) {
            print_note!(
                "new ports open on all nodes. You may not read nodes, so `up` cannot tell \
                 whether one is public. `x-minipod.publish_on` chooses the nodes"
            );
        }
    }

    /// Names each new port that a host firewall filters, with the command that allows it.
    fn firewall_lines(&self, planned: &[&Object], stored: &[Object]) -> Vec<String> {
        let mut lines = Vec::new();
        for planned in planned {
            let old = find_by_kind_and_name(stored, planned);
            let Some(publication) = publication_after_apply(planned, old) else { continue };
            let mut addresses = publication::addresses(&publication, self.nodes.as_deref().unwrap_or_default());
            addresses.retain(publication::PublishedAddress::is_filtered);

            // The number of a node port is not known yet.
            let service = Service::of(planned);
            let has_new_ports = old.is_none_or(|old| ports_of(old) != ports_of(planned));
            if has_new_ports && service.spec.r#type == ServiceType::LoadBalancer && !addresses.is_empty() {
                let name = service_of(planned.meta()).unwrap_or_default();
                lines.push(format!("service {name}: the host firewall must allow it at {}", short_list(&addresses)));
                lines.extend(publication::opening_commands(&service, &addresses, true));
            }
        }
        lines
    }

    /// One line for each planned Service that opens a port at a public address where the project does not have it yet.
    fn new_public_ports(&self, planned: &[&Object], stored: &[Object]) -> Vec<String> {
        let mut open: BTreeMap<Port, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for service in stored.iter().filter(publishes_ports) {
            let Ok(publication) = Publication::of(service.meta()) else { continue };
            let public = self.public_addresses(service, &publication, Some(service));
            for port in ports_of(service) {
                open.entry(port).or_default().extend(public.keys());
            }
        }

        let mut lines = Vec::new();
        for service in planned {
            let old = find_by_kind_and_name(stored, service);
            let Some(publication) = publication_after_apply(service, old) else { continue };
            let public = self.public_addresses(service, &publication, old);

            let mut ports = BTreeSet::new();
            let mut places = BTreeSet::new();
            for port in ports_of(service) {
                let is_open = |address: &Ipv4Addr| open.get(&port).is_some_and(|open| open.contains(address));
                for (_, place) in public.iter().filter(|(address, _)| !is_open(address)) {
                    ports.insert(port.clone());
                    places.insert(place);
                }
            }

            if !ports.is_empty() {
                let name = service_of(service.meta()).unwrap_or_default();
                lines.push(format!("service {name}: {} at {}", short_list(ports), short_list(places)));
            }
        }
        lines
    }

    /// The public addresses of a Service, each with its description. `old` is its stored state.
    fn public_addresses(
        &self,
        service: &Object,
        publication: &Publication,
        old: Option<&Object>,
    ) -> BTreeMap<Ipv4Addr, String> {
        let is_public = |address: &Ipv4Addr| is_public_address((*address).into());
        if self.uses_pool(service, publication, old) {
            let given = self.pool.address_of(&service.key());
            let possible = given.map_or_else(|| self.pool.addresses.clone(), |address| [address].into());
            let text = given.map_or("a virtual IP of the pool".to_owned(), |address| address.to_string());
            return possible.into_iter().filter(is_public).map(|address| (address, text.clone())).collect();
        }

        let Some(nodes) = &self.nodes else {
            return publication.address.into_iter().filter(is_public).map(|only| (only, only.to_string())).collect();
        };
        let public = publication::addresses(publication, nodes).into_iter().filter(|published| published.is_public);
        public.map(|published| (published.address, published.to_string())).collect()
    }

    /// A LoadBalancer that exists without a virtual IP may predate the pool, so it counts as one on the nodes.
    fn uses_pool(&self, service: &Object, publication: &Publication, old: Option<&Object>) -> bool {
        let gets_address = old.is_none() && !self.pool.addresses.is_empty();
        Service::of(service).spec.r#type == ServiceType::LoadBalancer
            && *publication == Publication::default()
            && (gets_address || self.pool.address_of(&service.key()).is_some())
    }
}

/// Why the cluster cannot restrict each of the planned Services that ask for it. Needs the project's namespace.
pub async fn refusals(connection: &Connection, planned: &[&Object], stored: &[Object]) -> BTreeMap<String, String> {
    let mut refusals = BTreeMap::new();
    for service in planned.iter().filter(|service| Publication::is_chosen_by(service.meta())) {
        let name = service.meta().name.clone();
        if find_by_kind_and_name(stored, service).is_none_or(|old| !Publication::is_chosen_by(old.meta())) {
            refusals.extend(refusal(connection, service, stored).await.map(|reason| (name, reason)));
        }
    }
    refusals
}

/// The reason why a dry run of this Service is rejected. The dry run of the whole project reports other errors.
async fn refusal(connection: &Connection, service: &Object, stored: &[Object]) -> Option<String> {
    let client = &connection.client;
    let meta = service.meta();
    let result = match find_by_kind_and_name(stored, service) {
        None => client.create_object(service.clone(), true).await.map(drop),
        Some(old) => {
            let mut restricted = old.clone();
            restricted.meta_mut()?.annotations.extend(meta.annotations.clone());
            client.update_object(restricted, true).await.map(drop)
        }
    };

    // A loopback port can be left out, so that a quota for LoadBalancers does not block the project.
    let is_loopback = Publication::of(meta).is_ok_and(|publication| publication.is_loopback());
    match result.err()? {
        error @ ClientError::Invalid { .. } => Some(error.description()),
        error @ (ClientError::Denied { .. } | ClientError::Refused { .. }) if is_loopback => Some(error.description()),
        _ => None,
    }
}

/// The first address of the node's pod CIDR.
fn bridge_address(node: &Node) -> Option<Ipv4Addr> {
    match Range::try_from(node.spec().pod_cidr.clone()).ok()?.0.hosts().next()? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Whether an annotation comes from an earlier `up`, rather than from the user. The next one may remove it.
fn has_applied(stored: &Object, key: &str) -> bool {
    let text = stored.meta().annotations.get(LAST_APPLIED);
    let applied = text.and_then(|text| serde_json::from_str::<Value>(text).ok());
    applied.is_some_and(|applied| applied["metadata"]["annotations"].get(key).is_some())
}

/// `None` if an annotation is invalid, so that the Service is published nowhere.
fn publication_after_apply(planned: &Object, old: Option<&Object>) -> Option<Publication> {
    let [nodes, address] = [NODES_ANNOTATION, ADDRESS_ANNOTATION].map(|key| {
        let of_user = old.filter(|old| !has_applied(old, key)).and_then(|old| old.meta().annotations.get(key));
        planned.meta().annotations.get(key).or(of_user).map(String::as_str)
    });
    Publication::parse(nodes, address).ok()
}

fn ports_of(service: &Object) -> Vec<Port> {
    let spec = Service::of(service).spec;
    let is_node_port = spec.r#type == ServiceType::NodePort;
    spec.ports
        .iter()
        .map(|port| Port { protocol: port.protocol.to_string(), number: port.port, is_node_port })
        .collect()
}

/// Whether a planned Service has no restriction, and a port that is not open on all nodes yet.
fn opens_port_everywhere(planned: &Object, stored: &[Object]) -> bool {
    let old = find_by_kind_and_name(stored, planned);
    let open = old.filter(|old| !Publication::is_chosen_by(old.meta())).map(ports_of).unwrap_or_default();

    publication_after_apply(planned, old) == Some(Publication::default())
        && ports_of(planned).iter().any(|port| !open.contains(port))
}

#[cfg(test)]
mod tests {
    use super::super::closing::PortClosing;
    use super::super::tests::{patched, plan};
    use super::*;
    use minipod_proto::Resource;
    use minipod_proto::v1::{NodeAddress, NodeNetwork};

    /// A node with an agent. The first of its machine's addresses is its own.
    fn node(name: &str, addresses: &[&str]) -> Node {
        let mut node = Node::default();
        name.clone_into(&mut node.meta_mut().name);

        let machine_addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
        let status = node.status_mut();
        status.levels.get_or_insert_default();
        status.addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: addresses[0].to_owned() }];
        status.network = Some(Box::new(NodeNetwork { machine_addresses, ..NodeNetwork::default() }));
        node
    }

    /// The Services of a Compose service with these keys, as `up` stores them.
    fn services(keys: &str) -> Vec<Object> {
        let objects = plan(&[&format!("web: {{image: a, {keys}}}")]).objects.into_iter().map(|planned| planned.object);
        let mut services: Vec<Object> = objects.filter(|object| publishes_ports(&object)).collect();
        for service in &mut services {
            let applied = service.to_json().to_string();
            service.meta_mut().expect("metadata").annotations.insert(LAST_APPLIED.to_owned(), applied);
        }
        services
    }

    fn warning(cluster: &ClusterAddresses, stored: &[Object], keys: &str) -> String {
        cluster.new_public_ports(&Vec::from_iter(&services(keys)), stored).join("\n")
    }

    const OPEN: &str = "ports: ['81:80']";
    const PRIVATE: &str = "ports: ['81:80'], x-minipod: {publish_on: minipod.dev/public=false}";

    fn home_and_cloud() -> ClusterAddresses {
        let nodes = vec![node("home", &["192.168.1.5"]), node("cloud", &["10.0.0.5", "203.0.113.5"])];
        ClusterAddresses { nodes: Some(nodes), pool: Pool::default() }
    }

    #[test]
    fn up_names_only_the_ports_that_become_public() {
        for (before, now, want) in [
            ("", OPEN, "TCP/81"),
            (OPEN, OPEN, ""),
            (OPEN, "ports: ['81:80', '53:53/udp']", "UDP/53"),
            ("", "ports: [80]", "a node port for TCP/80"),
            ("", PRIVATE, ""),
            (PRIVATE, OPEN, "TCP/81"),
            ("", "ports: ['127.0.0.1:81:80', '10.0.0.5:82:80']", ""),
            ("ports: ['127.0.0.1:81:80']", OPEN, "TCP/81"),
            ("", "ports: ['203.0.113.5:81:80']", "TCP/81"),
            (OPEN, "ports: ['203.0.113.5:81:80']", ""),
        ] {
            let line = format!("service web: {want} at 203.0.113.5 (node cloud)");
            let found = warning(&home_and_cloud(), &services(before), now);
            assert_eq!(found, if want.is_empty() { "" } else { &line }, "{before} to {now}");
        }
    }

    #[test]
    fn up_names_the_command_that_allows_a_new_port() {
        let mut cluster = home_and_cloud();
        let network = cluster.nodes.as_mut().expect("nodes")[0].status_mut().network.get_or_insert_default();
        network.host_firewall = "ufw".to_owned();
        network.filters_forwarded_ports = true;

        let lines = |before| cluster.firewall_lines(&Vec::from_iter(&services(OPEN)), &services(before));
        let want = [
            "service web: the host firewall must allow it at 192.168.1.5 (node home)",
            "  to allow it with ufw: ufw allow 81/tcp",
        ];
        assert_eq!(lines(""), want);
        assert_eq!(lines(OPEN), [""; 0]);
    }

    #[test]
    fn a_pool_or_the_users_own_annotation_keeps_a_port_private() {
        let pool = Pool { addresses: [Ipv4Addr::new(192, 168, 1, 200)].into(), ..Pool::default() };
        let with_pool = ClusterAddresses { pool, ..home_and_cloud() };
        assert_eq!(warning(&with_pool, &[], OPEN), "");
        assert!(warning(&with_pool, &[], "ports: ['81:80'], x-minipod: {publish_on: '*'}").contains("203.0.113.5"));

        let mut stored = services(OPEN);
        let annotations = &mut stored[0].meta_mut().expect("metadata").annotations;
        annotations.insert(NODES_ANNOTATION.to_owned(), "minipod.dev/public=false".to_owned());
        assert_eq!(warning(&home_and_cloud(), &stored, "ports: ['81:80', '82:80']"), "");
        assert_eq!(home_and_cloud().for_translation(&stored).unrestricted.len(), 1);
        assert_eq!(home_and_cloud().for_translation(&services(PRIVATE)).unrestricted.len(), 0);
    }

    #[test]
    fn a_selector_from_a_failed_up_counts_as_applied() {
        let mut stored = services(OPEN).remove(0);
        let applied = r#"{"metadata": {"name": "web-published"}}"#;
        stored.meta_mut().expect("metadata").annotations.insert(LAST_APPLIED.to_owned(), applied.to_owned());

        let closing = PortClosing::of_changed(&stored, &services(PRIVATE)[0]).expect("a closing");
        assert!(has_applied(&patched(&stored, &closing.patch.expect("a patch")), NODES_ANNOTATION));
    }

    #[test]
    fn a_user_who_may_not_read_nodes_learns_what_is_known() {
        let found = warning(&ClusterAddresses::default(), &[], "ports: ['203.0.113.5:81:80']");
        assert_eq!(found, "service web: TCP/81 at 203.0.113.5");

        for (before, now, want) in [("", OPEN, true), (OPEN, OPEN, false), (PRIVATE, OPEN, true), ("", PRIVATE, false)]
        {
            assert_eq!(opens_port_everywhere(&services(now)[0], &services(before)), want, "{before} to {now}");
        }
    }
}
