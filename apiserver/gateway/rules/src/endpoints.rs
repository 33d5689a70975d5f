//! Decides to which addresses the gateway (minipod's built-in ingress proxy) forwards the requests for a Service port.
//!
//! A tenant can write any address into an EndpointSlice, so an endpoint counts only if a pod in the same namespace has
//! that address.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use ipnet::Ipv4Net;
use minipod_api_types::{ServiceBackendPort, ServicePort};
use minipod_proto::planned_gaps::MAX_WAIT;
use minipod_routing::{
    HTTP_PORT, HTTPS_PORT, NAMESPACE, SETTINGS, path,
    table::{Backend, Gap, IgnoredTraffic, Range, Wake},
};

use crate::{
    note::{Note, Stage},
    objects::{BackendService, BackendSlice},
    text::{self, quoted},
};

/// The maximum number of endpoints per backend. Its routing table row must fit into one message to a node agent.
const ENDPOINTS: usize = 10_000;
/// The reason in the note (diagnostic) for a backend without ready pods.
pub const NO_ENDPOINTS: &str = "NoEndpoints";

/// A Service port that a route forwards to.
#[derive(Debug, Clone, PartialEq)]
pub struct BackendRef {
    /// The name of its row: `NAMESPACE/SERVICE:PORT`.
    pub name: String,
    /// `NAMESPACE/SERVICE`.
    pub service: String,
    pub(crate) port: ServiceBackendPort,
}

impl BackendRef {
    /// `None` if a name or the port number is invalid. The number is used only if the port has no name.
    #[must_use]
    pub fn new(namespace: &str, service: &str, port: ServiceBackendPort) -> Option<BackendRef> {
        let number = u16::try_from(port.number).ok()?;
        let port_text = if port.name.is_empty() { number.to_string() } else { port.name.clone() };
        let is_valid = text::is_name(service) && text::is_name(&port_text) && port.name.parse::<u16>().is_err();
        let service = format!("{namespace}/{service}");
        is_valid.then(|| BackendRef { name: format!("{service}:{port_text}"), service, port })
    }

    /// The backend for `SERVICE.NAMESPACE.svc`, with or without the cluster's domain.
    pub(crate) fn of_dns_name(name: &str, port: ServiceBackendPort) -> Option<BackendRef> {
        let name = name.strip_suffix('.').unwrap_or(name);
        match name.strip_suffix(".cluster.local").unwrap_or(name).split('.').collect::<Vec<_>>()[..] {
            [service, namespace, "svc"] if text::is_name(namespace) => BackendRef::new(namespace, service, port),
            _ => None,
        }
    }

    /// The namespace, the Service and the port.
    pub(crate) fn names(&self) -> [&str; 3] {
        let (namespace, service) = self.service.split_once('/').unwrap_or_default();
        [namespace, service, self.name.rsplit(':').next().unwrap_or_default()]
    }
}

/// The cluster's address ranges and node addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// The pod CIDR and the Service CIDR.
    pub ranges: Vec<Ipv4Net>,
    /// The node addresses, including those of their bridges.
    pub nodes: BTreeSet<Ipv4Addr>,
    /// The setting `outside-backends`.
    pub allows_outside: bool,
    /// The setting `host-network-backends`.
    pub host_network_namespaces: String,
}

/// Which of the non-terminated pods in a Service's namespace has an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressOwner {
    /// A pod with its own network namespace.
    Pod,
    /// A pod with `hostNetwork`.
    HostNetworkPod,
    /// None of these pods.
    Nobody,
}

/// Why the gateway does not connect to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointAddressError {
    /// It is not the unicast IPv4 address of another machine: it is loopback, link-local, multicast or reserved.
    Special,
    /// It belongs to a node.
    Node,
    /// It is in the pod or Service CIDR, and no pod of the namespace has it.
    Foreign,
    /// It is outside the cluster, and the administrator has not allowed that.
    Outside,
}

impl Network {
    /// Decides whether the gateway may connect to an address.
    ///
    /// # Errors
    /// When it must not.
    pub fn admit(&self, address: Ipv4Addr, holder: AddressOwner) -> Result<(), EndpointAddressError> {
        // 0.0.0.0/8 means this machine. Multicast begins at 224, and the reserved addresses follow it.
        if matches!(address.octets()[0], 0 | 224..) || address.is_loopback() || address.is_link_local() {
            return Err(EndpointAddressError::Special);
        }

        match holder {
            _ if self.nodes.contains(&address) => Err(EndpointAddressError::Node),
            AddressOwner::HostNetworkPod => Err(EndpointAddressError::Node),
            AddressOwner::Pod => Ok(()),
            AddressOwner::Nobody if self.ranges.iter().any(|range| range.contains(&address)) => {
                Err(EndpointAddressError::Foreign)
            }
            AddressOwner::Nobody if self.allows_outside => Ok(()),
            AddressOwner::Nobody => Err(EndpointAddressError::Outside),
        }
    }
}

impl EndpointAddressError {
    fn cause(self) -> String {
        match self {
            EndpointAddressError::Special => "it is no IPv4 address of a pod or of another machine".to_owned(),
            EndpointAddressError::Node => {
                "a node has it. For a pod with hostNetwork, at another port than 80 and 443, an \
                              administrator can run: minictl gateway set host-network-backends=NAMESPACE"
                    .to_owned()
            }
            EndpointAddressError::Foreign => "no running pod of this namespace has it".to_owned(),
            EndpointAddressError::Outside => format!(
                "it lies outside of the cluster. An administrator can set \"outside-backends: allow\" in the ConfigMap \
                 {NAMESPACE}/{SETTINGS}"
            ),
        }
    }
}

/// A Service with its EndpointSlices.
pub struct ServiceEndpoints<'a> {
    /// `None` if the Service does not exist.
    pub service: Option<&'a BackendService>,
    /// Its slices.
    pub slices: &'a [BackendSlice],
    /// The addresses of the cluster.
    pub network: &'a Network,
}

/// Finds the owner of an address. It also gets the name of the pod, if the endpoint states one.
pub type FindAddressOwner<'a> = &'a mut dyn FnMut(Ipv4Addr, Option<&str>) -> AddressOwner;

impl ServiceEndpoints<'_> {
    /// The row of a backend, and the note for the Ingresses that use it. The row has the ready endpoints. Without any,
    /// it has those that are terminating and still serve, unless requests can wait for a new pod.
    pub fn resolve(&self, backend: &BackendRef, holder: FindAddressOwner<'_>) -> (Backend, Option<Note>) {
        let mut row = Backend { name: backend.name.clone(), ..Backend::default() };
        let mut note = match port_of(self.service, backend) {
            Ok(port) => {
                let (endpoints, note) = self.endpoints(backend, &port.name, holder);
                let number = u16::try_from(port.port).unwrap_or(0);
                row.wake = self.wake(number).filter(|_| endpoints.is_empty());
                row.gap = self.gap();
                row.service_digest = self.digest(port);
                row.ignored = self.ignored(number).map(Box::new);
                row.endpoints = endpoints;
                note
            }
            Err(note) => Some(note),
        };
        note.take_if(|note| note.reason == NO_ENDPOINTS && row.wake.is_some());
        (row, note.map(|note| note.at_backend(&backend.name)))
    }

    /// `None` unless a connection to the Service wakes its scaled-to-zero workload.
    fn wake(&self, port: u16) -> Option<Wake> {
        let timeout_s = self.slices.iter().filter_map(|slice| slice.wake_timeout_s).max()?;
        Some(Wake { address: SocketAddr::new(self.service?.spec.cluster_ip.parse().ok()?, port), timeout_s })
    }

    fn gap(&self) -> Option<Gap> {
        let record = self.slices.iter().find_map(|slice| slice.gap.as_ref())?;
        let exempt_clients = record.exempt_clients.iter().copied().map(IpAddr::V4).collect();
        Some(Gap { exempt_clients, timeout_ms: MAX_WAIT.as_secs() * 1_000 })
    }

    /// See [`Backend::service_digest`].
    fn digest(&self, port: &ServicePort) -> Option<u64> {
        if self.slices.iter().all(|slice| slice.wake_timeout_s.is_none()) {
            return None;
        }

        let mut hasher = DefaultHasher::new();
        (&self.service?.spec.selector, format!("{:?}", port.target_port)).hash(&mut hasher);
        Some(hasher.finish())
    }

    /// The requests that do not keep the Service's workload awake; `None` if all requests to this port do.
    fn ignored(&self, port: u16) -> Option<IgnoredTraffic> {
        // With an unreadable record, every request counts as activity, so that no app sleeps while it is in use.
        let Ok(sleep) = self.slices.iter().find_map(|slice| slice.sleep.as_ref())? else { return None };
        let ignored = IgnoredTraffic {
            is_all: sleep.ports.contains(&port),
            paths: sleep.paths.iter().filter_map(|it| Some(path::normalise(it).ok()?.into_owned())).collect(),
            clients: sleep.ranges.iter().filter_map(|it| Range::try_from(it.clone()).ok()).collect(),
            is_asleep: false,
        };
        (ignored != IgnoredTraffic::default()).then_some(IgnoredTraffic { is_asleep: sleep.is_asleep, ..ignored })
    }

    fn endpoints(
        &self,
        backend: &BackendRef,
        port: &str,
        holder: FindAddressOwner<'_>,
    ) -> (Vec<SocketAddr>, Option<Note>) {
        let mut ready = BTreeMap::new();
        let mut ending = BTreeMap::new();
        let mut refused = None;
        let allows_host_network = text::lists_namespace(&self.network.host_network_namespaces, backend.names()[0]);
        for slice in self.slices {
            let Some(target_port) = slice.target_port(port) else { continue };
            for endpoint in &slice.content.endpoints {
                let conditions = endpoint.conditions();
                let list = match (conditions.ready, conditions.serving, conditions.terminating) {
                    (None | Some(true), _, _) => &mut ready,
                    (_, Some(true), Some(true)) if slice.wake_timeout_s.is_none() => &mut ending,
                    _ => continue,
                };

                // Kubernetes gives no meaning to addresses after the first.
                let Some(text) = endpoint.addresses.first() else { continue };
                let pod = endpoint.target_ref.as_ref().map(|target| target.name.as_str());
                let address = text.parse().map_err(|_| EndpointAddressError::Special);

                // A request forwarded to the gateway's own ports would loop.
                let may_be_node = allows_host_network && ![HTTP_PORT, HTTPS_PORT].contains(&target_port);
                let admit = |address| {
                    let holder = holder(address, pod);
                    match self.network.admit(address, holder) {
                        Err(EndpointAddressError::Node) if may_be_node && holder == AddressOwner::HostNetworkPod => {
                            Ok(address)
                        }
                        verdict => verdict.map(|()| address),
                    }
                };

                match address.and_then(admit) {
                    Ok(address) => drop(list.entry(address).or_insert(target_port)),
                    // A slice still lists a pod briefly after it terminates. That is not a configuration error.
                    Err(EndpointAddressError::Foreign) if pod.is_some() => {}
                    Err(refusal) => refused = refused.or(Some((text, refusal))),
                }
            }
        }

        let chosen = if ready.is_empty() { ending } else { ready };
        let endpoints: Vec<SocketAddr> = chosen.into_iter().take(ENDPOINTS).map(SocketAddr::from).collect();
        let key = &backend.service;
        let note = match refused {
            Some((address, refusal)) => {
                let address = quoted(address);
                let cause = refusal.cause();
                let message = format!("the gateway does not call {address} of the Service {key}, because {cause}");
                let note = Note::warning(Stage::Endpoints, "EndpointRefused", message);
                Some(Note { is_fatal: endpoints.is_empty(), ..note })
            }
            None if endpoints.is_empty() => {
                Some(Note::fatal(Stage::Endpoints, NO_ENDPOINTS, format!("the Service {key} has no ready pod")))
            }
            None => None,
        };
        (endpoints, note)
    }
}

/// The Service port that a backend refers to.
pub(crate) fn port_of<'a>(service: Option<&'a BackendService>, backend: &BackendRef) -> Result<&'a ServicePort, Note> {
    let key = &backend.service;
    let (reason, message) = match service.map(|service| (service, service.port(&backend.port))) {
        Some((_, Some(port))) => return Ok(port),
        None => ("ServiceMissing", format!("the Service {key} does not exist")),
        Some((service, None)) if service.is_external_name() => (
            "ExternalName",
            format!(
                "the Service {key} has the type ExternalName: name a Service with endpoints, or an authentication \
                 server that this namespace may use"
            ),
        ),
        Some((service, None)) => {
            let ports = service.tcp_ports().take(10);
            let ports: Vec<String> = ports.map(|port| port.port.to_string()).collect();
            let ports = if ports.is_empty() { "none".to_owned() } else { ports.join(", ") };
            let wanted = backend.name.rsplit(':').next().unwrap_or_default();
            ("PortMissing", format!("the Service {key} has no TCP port {wanted}. Its TCP ports are: {ports}"))
        }
    };
    Err(Note::fatal(Stage::Service, reason, message))
}
