//! Decides whether the gateway (minipod's built-in ingress proxy) gets the nodes' ports 80 and 443, and what the status
//! of an Ingress lists.

use minipod_api_types::{IngressLoadBalancerIngress, IngressPortStatus};
use minipod_routing::{HTTP_PORT, HTTPS_PORT};

use crate::note::{Note, Stage};

/// The annotation on the [`minipod_routing::HOSTS`] ConfigMap that lists the ports that the gateway holds, such as
/// `80,443`.
pub const ANNOTATION: &str = "minipod.dev/gateway-ports";
/// The ports that the gateway wants.
const PORTS: [u16; 2] = [HTTP_PORT, HTTPS_PORT];
/// The `error` of a withheld port in the status of an Ingress.
const PORT_ERROR: &str = "minipod.dev/PortTaken";
/// The maximum number of nodes in an Ingress's status, as for a LoadBalancer.
const LISTED_NODES: usize = 100;

/// Reads the value of [`ANNOTATION`].
#[must_use]
pub fn read(annotation: &str) -> Vec<u16> {
    PORTS.into_iter().filter(|port| annotation.split(',').any(|item| item.trim().parse() == Ok(*port))).collect()
}

/// The value of [`ANNOTATION`].
#[must_use]
pub fn annotation(held: &[u16]) -> String {
    held.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

/// The ports that the gateway gets, and those that it does not get.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GatewayPorts {
    /// The ports to record as the gateway's.
    pub held: Vec<u16>,
    /// Each port that a Service occupies, with the key of that Service.
    pub withheld: Vec<(u16, String)>,
}

impl GatewayPorts {
    /// The gateway keeps the `recorded` ports while it has routes. It gets another port only while no Service requests
    /// it. `competitor` returns the key of such a Service.
    pub fn decide(
        recorded: &[u16],
        has_routes: bool,
        mut competitor: impl FnMut(u16) -> Option<String>,
    ) -> GatewayPorts {
        let mut ports = GatewayPorts::default();
        for port in PORTS.into_iter().filter(|_| has_routes) {
            match if recorded.contains(&port) { None } else { competitor(port) } {
                Some(service) => ports.withheld.push((port, service)),
                None => ports.held.push(port),
            }
        }
        ports
    }

    /// The diagnostics for an Ingress in this namespace.
    pub fn notes(&self, namespace: &str) -> impl Iterator<Item = Note> {
        self.withheld.iter().map(move |(port, service)| {
            let holder = match service.split_once('/') {
                Some((its_namespace, name)) if its_namespace == namespace => format!("the Service {name}"),
                _ => "a Service of another namespace".to_owned(),
            };
            let message = format!(
                "the gateway does not listen at port {port}, because {holder} has asked for this port of the nodes \
                 first, as a LoadBalancer or with an external IP. The gateway gets the port when that Service frees it"
            );
            Note { is_fatal: self.held.is_empty(), ..Note::warning(Stage::Listener, "PortTaken", message) }
        })
    }

    /// The list for the status of an Ingress. `addresses` are those of the nodes whose gateway listens.
    pub fn status<'a>(&self, addresses: impl Iterator<Item = &'a str>) -> Vec<IngressLoadBalancerIngress> {
        let status = |port: u16| {
            let error = self.withheld.iter().any(|(withheld, _)| *withheld == port).then(|| PORT_ERROR.to_owned());
            IngressPortStatus { port: port.into(), protocol: "TCP".to_owned(), error, ..Default::default() }
        };
        let ports = if self.withheld.is_empty() { Vec::new() } else { PORTS.map(status).into() };
        let entry =
            |ip: &str| IngressLoadBalancerIngress { ip: ip.to_owned(), ports: ports.clone(), ..Default::default() };
        let mut list: Vec<_> = addresses.filter(|_| !self.held.is_empty()).take(LISTED_NODES).map(entry).collect();

        // An entry without an address reports the error without sending clients to whatever holds the port.
        if list.is_empty() && !ports.is_empty() {
            list.push(entry(""));
        }
        list
    }
}
