//! The table that a gateway works from, and the choice of a request's route. API servers make the table, agents write
//! it into a file, and gateways read that file. `minictl why` gets its answers from the same code as a gateway.
//!
//! | module | what it has |
//! |---|---|
//! | [`table`] | the rows: sites, backends, certificates |
//! | [`route`] | one route of a site, with its guards and options |
//! | [`path`] | the normal form of a path |
//! | [`matching`] | the site for a host, and the route for a path |
//! | [`conditions`] | the tests of a method, of headers and of a query |
//! | [`class`] | which Ingresses the gateway serves |
//! | [`gateway_api`] | the kinds of the Gateway API, and the ports and listeners of Gateways |
//! | [`certificate_names`] | the names of the Secrets with the cluster's certificates |
//! | [`pool`] | the addresses that move between the nodes |
//! | [`control`] | the questions that an agent asks its gateway |
//!
//! During an upgrade, a gateway may be older than the API server. A gateway must not ignore a guard that it does not
//! know. So the types of guards refuse unknown fields, and a gateway serves nothing for a row that it cannot read.
//! A new field is left out while it is empty, so that an older gateway still serves the sites that do not use it.
#![forbid(unsafe_code)]

pub mod certificate_names;
pub mod class;
pub mod conditions;
pub mod control;
pub mod gateway_api;
pub mod matching;
pub mod path;
pub mod pool;
pub mod route;
pub mod table;

/// The controller of the IngressClasses and GatewayClasses that the gateway serves.
pub const CONTROLLER: &str = "minipod.dev/gateway";
/// The name of the built-in IngressClass and GatewayClass.
pub const CLASS: &str = "minipod";
/// The namespace of the gateway's settings and certificates. NetworkPolicies see the gateway as a pod of it.
pub const NAMESPACE: &str = "kube-system";
/// The label that the gateway has for NetworkPolicies.
pub const POD_LABEL: (&str, &str) = ("app.kubernetes.io/name", "minipod-gateway");
/// The ConfigMap in [`NAMESPACE`] with the administrator's settings.
pub const SETTINGS: &str = "minipod-gateway";
/// The ConfigMap in [`NAMESPACE`] that says which namespace has which host name.
pub const HOSTS: &str = "minipod-gateway-hosts";
/// The ConfigMap in [`NAMESPACE`] that says which port of a Gateway has which inner port.
pub const PORTS: &str = "minipod-gateway-ports";
/// The port of a node for HTTP.
pub const HTTP_PORT: u16 = 80;
/// The port of a node for HTTPS.
pub const HTTPS_PORT: u16 = 443;
