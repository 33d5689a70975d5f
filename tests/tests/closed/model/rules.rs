//! The model: what a cluster has been told, and what each client may reach because of that. It restates
//! docs/guides/publishing.md, and shares no code with minipod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use minipod_tests::world::internet::Site;

/// The nodes that have a firewall, a scanning pod and a local user. `Hub`, the third one, has none of these.
pub const GUARDED: [Site; 2] = [Site::Rented, Site::Home];
/// The site of the client on the internet. Its machine is no node.
pub const VISITOR: Site = Site::Cabin;
/// The address of the client in the LAN of `Home`.
pub const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 1);

pub const SERVICE_PORTS: [u16; 6] = [6101, 6102, 6103, 6104, 6105, 6106];
/// A Service's node port is its port plus this number.
pub const NODE_PORT_OFFSET: u16 = 25_000;
pub const HOST_PORTS: [u16; 3] = [6201, 6202, 6203];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
}

pub const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub number: u16,
    pub protocol: Protocol,
}

impl Port {
    /// Every port that a sequence may open.
    pub fn all() -> impl Iterator<Item = Port> {
        let node_ports = SERVICE_PORTS.map(|number| number + NODE_PORT_OFFSET);
        let numbers = SERVICE_PORTS.into_iter().chain(node_ports).chain(HOST_PORTS);
        numbers.flat_map(|number| PROTOCOLS.map(|protocol| Port { number, protocol }))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// The address by which the cluster knows a node.
    Main(Site),
    /// A further address of `Home` in its LAN.
    Second,
    Loopback(Site),
    /// An address that no node has. The internet routes it to `Rented`, and the LAN to `Home`.
    Routed,
}

impl Address {
    pub fn ip(self) -> Ipv4Addr {
        match self {
            Address::Main(Site::Home) => Site::Home.private_address(),
            Address::Main(site) => site.public_address(),
            Address::Second => Ipv4Addr::new(192, 168, 3, 11),
            Address::Loopback(_) => Ipv4Addr::LOCALHOST,
            Address::Routed => Ipv4Addr::new(198, 19, 0, 1),
        }
    }

    pub fn node(self) -> Option<Site> {
        match self {
            Address::Main(site) | Address::Loopback(site) => Some(site),
            Address::Second => Some(Site::Home),
            Address::Routed => None,
        }
    }

    pub fn all_of(site: Site) -> Vec<Address> {
        let second = (site == Site::Home).then_some(Address::Second);
        [Address::Main(site), Address::Loopback(site)].into_iter().chain(second).collect()
    }

    /// Whether a request for the address `wanted` opens this one. Without a request, that is all but 127.0.0.1.
    fn satisfies(self, wanted: Option<Ipv4Addr>) -> bool {
        wanted.map_or(!self.ip().is_loopback(), |ip| ip == self.ip())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Client {
    Internet,
    Lan,
    Pod(Site),
    /// A process on a node's machine.
    LocalUser(Site),
}

impl Client {
    /// The node at which the client's packets for an address arrive. `None` if no route leads there.
    fn entry(self, address: Address) -> Option<Site> {
        match (self, address) {
            (Client::Internet, Address::Routed) => Some(Site::Rented),
            (Client::Lan, Address::Routed | Address::Second | Address::Main(Site::Home)) => Some(Site::Home),
            (Client::Pod(own) | Client::LocalUser(own), Address::Routed) => Some(own),
            (Client::Pod(_), Address::Main(site)) => Some(site),
            (Client::Pod(Site::Home), Address::Second) => Some(Site::Home),
            (Client::LocalUser(own), _) if address.node() == Some(own) => Some(own),
            (Client::Internet | Client::LocalUser(_), Address::Main(site)) if site != Site::Home => Some(site),
            _ => None,
        }
    }

    /// Pods belong to the cluster everywhere, but a machine's own processes only on that machine.
    fn is_inside(self, entry: Site) -> bool {
        matches!(self, Client::Pod(_)) || self == Client::LocalUser(entry)
    }

    /// The source range that contains the client's address, as the node `entry` sees it.
    fn range(self, entry: Site) -> Option<SourceRange> {
        match self {
            Client::Internet => Some(SourceRange::Visitor),
            Client::Lan => Some(SourceRange::Neighbour),
            Client::Pod(_) => Some(SourceRange::Pods),
            Client::LocalUser(_) if entry == Site::Home => None,
            Client::LocalUser(_) => Some(SourceRange::PublicAddressesOfNodes),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceRange {
    Visitor,
    Neighbour,
    Pods,
    PublicAddressesOfNodes,
    Nobody,
}

impl SourceRange {
    pub fn cidr(self) -> String {
        match self {
            SourceRange::Visitor => format!("{}/32", VISITOR.public_address()),
            SourceRange::Neighbour => format!("{NEIGHBOUR}/32"),
            SourceRange::Pods => "10.0.0.0/8".to_owned(),
            SourceRange::PublicAddressesOfNodes => "198.18.0.0/22".to_owned(),
            SourceRange::Nobody => "203.0.113.0/24".to_owned(),
        }
    }
}

/// A client's attempt to reach a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    pub client: Client,
    pub address: Address,
    pub port: Port,
}

/// What becomes of a probe, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Served,
    NotPublished,
    OutsideSourceRanges,
    BlockedByFirewall,
}

/// A value of `minipod.dev/publish-on`.
#[derive(Debug, Clone, Copy)]
pub enum Selector {
    All,
    Named(Site),
    Public(bool),
    /// The nodes with a label of the administrator's own.
    Edge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceType {
    ClusterIp,
    NodePort,
    LoadBalancer,
}

#[derive(Debug, Clone)]
pub struct Service {
    pub r#type: ServiceType,
    pub protocols: Vec<Protocol>,
    /// The node of its pod, which must make no difference.
    pub backend: Site,
    pub publish_on: Option<Selector>,
    pub publish_at: Option<Ipv4Addr>,
    /// Whether `publish_at` is written as `loadBalancerIP`.
    pub uses_balancer_ip: bool,
    pub has_misspelt_key: bool,
    /// Empty: all clients.
    pub source_ranges: BTreeSet<SourceRange>,
    pub external_ip: Option<Address>,
}

/// A pod with a `hostPort` for TCP and UDP.
#[derive(Debug, Clone, Copy)]
pub struct HostPort {
    pub node: Site,
    pub host_ip: Option<Ipv4Addr>,
    /// Whether the pod has `minipod.dev/publish-on: "*"`.
    pub is_requested: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    All,
    Requested,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Labels {
    pub policy: Option<Policy>,
    pub is_public: Option<bool>,
    pub is_edge: bool,
}

/// The rules of a firewall that drops everything else.
#[derive(Debug, Clone, Default)]
pub struct Firewall {
    pub for_everybody: BTreeSet<Port>,
    /// The ports that are open only for the machine's [`trusted_client`].
    pub for_trusted_client: BTreeSet<Port>,
    /// Whether its forward rules admit outside clients.
    pub forwards: bool,
}

/// The client for which the firewall of a [`GUARDED`] node has rules of its own, and that client's address.
pub fn trusted_client(site: Site) -> (Client, Ipv4Addr) {
    if site == Site::Home { (Client::Lan, NEIGHBOUR) } else { (Client::Internet, VISITOR.public_address()) }
}

impl Firewall {
    fn admits(&self, entry: Site, Probe { client, address, port }: Probe) -> bool {
        if address == Address::Routed {
            return self.forwards;
        }

        let (trusted, _) = trusted_client(entry);
        self.for_everybody.contains(&port) || (client == trusted && self.for_trusted_client.contains(&port))
    }
}

/// The published ports, each with its source ranges. `minictl network ports` must list exactly these.
pub type Published = BTreeMap<(Address, Port), BTreeSet<SourceRange>>;

#[derive(Debug, Clone)]
pub struct Model {
    pub nodes: BTreeMap<Site, Labels>,
    pub firewalls: BTreeMap<Site, Firewall>,
    /// By port number, like `host_ports`.
    pub services: BTreeMap<u16, Service>,
    pub host_ports: BTreeMap<u16, HostPort>,
}

impl Model {
    /// Two public nodes without labels. `Home` has not joined yet.
    pub fn initial() -> Model {
        Model {
            nodes: [Site::Hub, Site::Rented].map(|site| (site, Labels::default())).into(),
            firewalls: GUARDED.map(|site| (site, Firewall::default())).into(),
            services: BTreeMap::new(),
            host_ports: BTreeMap::new(),
        }
    }

    /// Does what the cluster does by itself: a public node beside a private one gets the policy `requested`.
    pub fn set_default_policies(&mut self) {
        let (public, private): (Vec<Site>, Vec<Site>) = self.nodes.keys().partition(|site| self.is_public(**site));
        for (site, labels) in &mut self.nodes {
            if public.contains(site) && !private.is_empty() {
                labels.policy.get_or_insert(Policy::Requested);
            }
        }
    }

    fn is_public(&self, site: Site) -> bool {
        self.nodes[&site].is_public.unwrap_or(site != Site::Home)
    }

    fn publishes_all(&self, site: Site) -> bool {
        self.nodes[&site].policy != Some(Policy::Requested)
    }

    fn is_selected(&self, service: &Service, site: Site) -> bool {
        match service.publish_on {
            _ if service.has_misspelt_key => false,
            None => service.publish_at.is_some() || self.publishes_all(site),
            Some(Selector::All) => true,
            Some(Selector::Named(named)) => named == site,
            Some(Selector::Public(is_public)) => self.is_public(site) == is_public,
            Some(Selector::Edge) => self.nodes[&site].is_edge,
        }
    }

    fn addresses(&self) -> Vec<Address> {
        self.nodes.keys().flat_map(|site| Address::all_of(*site)).chain([Address::Routed]).collect()
    }

    pub fn published(&self) -> Published {
        let mut published = Published::new();
        for (&number, service) in &self.services {
            for address in self.addresses() {
                let ranges = match address {
                    Address::Loopback(_) | Address::Routed => BTreeSet::new(),
                    Address::Main(_) | Address::Second => service.source_ranges.clone(),
                };
                for number in self.numbers_at(address, number, service) {
                    for &protocol in &service.protocols {
                        published.insert((address, Port { number, protocol }), ranges.clone());
                    }
                }
            }
        }

        for (&number, pod) in &self.host_ports {
            let is_published = pod.is_requested || pod.host_ip.is_some() || self.publishes_all(pod.node);
            for address in Address::all_of(pod.node) {
                if is_published && address.satisfies(pod.host_ip) {
                    published.extend(PROTOCOLS.map(|protocol| ((address, Port { number, protocol }), BTreeSet::new())));
                }
            }
        }
        published
    }

    /// The port numbers that the Service with the port `number` opens at an address.
    fn numbers_at(&self, address: Address, number: u16, service: &Service) -> Vec<u16> {
        let is_on_node = address.node().is_some_and(|site| self.is_selected(service, site));
        let is_chosen = is_on_node && address.satisfies(service.publish_at);

        let mut numbers = Vec::new();
        if (service.external_ip == Some(address) && !service.has_misspelt_key)
            || (is_chosen && service.r#type == ServiceType::LoadBalancer)
        {
            numbers.push(number);
        }
        if is_chosen && service.r#type != ServiceType::ClusterIp {
            numbers.push(number + NODE_PORT_OFFSET);
        }
        numbers
    }

    /// A `hostPort` without a `hostIP` always serves the cluster's own clients, also at 127.0.0.1.
    fn is_open_inside(&self, Probe { address, port, .. }: Probe) -> bool {
        let pod = self.host_ports.get(&port.number);
        pod.is_some_and(|pod| pod.host_ip.is_none() && address.node() == Some(pod.node))
    }

    fn verdict(&self, published: &Published, entry: Site, probe: Probe) -> Verdict {
        let is_inside = probe.client.is_inside(entry);
        if is_inside && self.is_open_inside(probe) {
            return Verdict::Served;
        }

        let Some(ranges) = published.get(&(probe.address, probe.port)) else { return Verdict::NotPublished };
        let is_in_range = ranges.is_empty() || probe.client.range(entry).is_some_and(|range| ranges.contains(&range));
        let is_admitted = is_inside || self.firewalls.get(&entry).is_none_or(|firewall| firewall.admits(entry, probe));

        match (is_in_range, is_admitted) {
            (false, _) => Verdict::OutsideSourceRanges,
            (true, false) => Verdict::BlockedByFirewall,
            (true, true) => Verdict::Served,
        }
    }

    pub fn clients(&self) -> Vec<Client> {
        let mut clients = vec![Client::Internet, Client::Lan];
        for site in GUARDED.into_iter().filter(|site| self.nodes.contains_key(site)) {
            clients.extend([Client::Pod(site), Client::LocalUser(site)]);
        }
        clients
    }

    /// The verdict for each client at each port of each address to which it has a route.
    pub fn verdicts(&self) -> BTreeMap<Probe, Verdict> {
        let published = self.published();
        let mut verdicts = BTreeMap::new();
        for client in self.clients() {
            for address in self.addresses() {
                let Some(entry) = client.entry(address).filter(|site| self.nodes.contains_key(site)) else { continue };
                let probes = Port::all().map(|port| Probe { client, address, port });
                verdicts.extend(probes.map(|probe| (probe, self.verdict(&published, entry, probe))));
            }
        }
        verdicts
    }

    pub fn served(&self) -> BTreeSet<Probe> {
        self.verdicts().into_iter().filter(|(_, verdict)| *verdict == Verdict::Served).map(|(probe, _)| probe).collect()
    }
}
