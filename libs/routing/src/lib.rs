//! The routing table of the gateway (minipod's ingress proxy), and route matching. API servers build the table, node
//! agents write it to a file, and gateways read that file. `minictl why` uses the same matching code as the gateway.
//!
//! | module | contents |
//! |---|---|
//! | [`table`] | the rows: sites (virtual hosts), backends, certificates |
//! | [`route`] | one route of a site, with its access rules and options |
//! | [`path`] | path normalization |
//! | [`matching`] | finding the site for a host, and the route for a path |
//! | [`conditions`] | method, header and query matches |
//! | [`class`] | which Ingresses the gateway serves |
//! | [`gateway_api`] | Gateway API kinds, and the ports and listeners of Gateways |
//! | [`certificate_names`] | the names of the Secrets with cluster-managed certificates |
//! | [`pool`] | the pool of virtual IPs |
//! | [`publishing`] | which routes a node offers to outside clients |
//! | [`control`] | the queries that an agent sends to its gateway |
//! | [`traffic`] | what a gateway reports about recent requests |
//! | [`samples`] | the requests of each endpoint, by which rollouts are evaluated |
//!
//! During an upgrade, a gateway may be older than the API server, and it must not ignore an access rule that it does
//! not know. The access rule types therefore reject unknown fields, and a gateway serves nothing for a row that it
//! cannot parse. New fields are omitted when empty, so that only the sites that use them are affected.
#![forbid(unsafe_code)]

pub mod certificate_names;
pub mod class;
pub mod conditions;
pub mod control;
pub mod gateway_api;
pub mod matching;
pub mod path;
pub mod pool;
pub mod publishing;
pub mod route;
pub mod samples;
pub mod table;
pub mod traffic;

/// The controller of the IngressClasses and GatewayClasses that the gateway serves.
pub const CONTROLLER: &str = "minipod.dev/gateway";
/// The name of the built-in IngressClass and GatewayClass.
pub const CLASS: &str = "minipod";
/// The namespace of the gateway's settings and certificates. NetworkPolicies see the gateway as a pod in it.
pub const NAMESPACE: &str = "kube-system";
/// The key of the pod label by which NetworkPolicies select the gateway.
pub const POD_LABEL_KEY: &str = "app.kubernetes.io/name";
/// The value of that label.
pub const POD_LABEL_VALUE: &str = "minipod-gateway";
/// The ConfigMap in [`NAMESPACE`] with the administrator's settings.
pub const SETTINGS: &str = "minipod-gateway";
/// The ConfigMap in [`NAMESPACE`] that says which namespace owns which host name.
pub const HOSTS: &str = "minipod-gateway-hosts";
/// The ConfigMap in [`NAMESPACE`] that maps each Gateway port to a port inside the gateway's network namespace.
pub const PORTS: &str = "minipod-gateway-ports";
/// The nodes' HTTP port.
pub const HTTP_PORT: u16 = 80;
/// The nodes' HTTPS port.
pub const HTTPS_PORT: u16 = 443;
