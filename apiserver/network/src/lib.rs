//! The control plane of the cluster's network: the tables that the nodes turn into routes and firewall rules, and the
//! controllers for addresses.
//!
//! | to change | go to |
//! |---|---|
//! | what a Service means to the nodes, and which LoadBalancer gets which address | the crate in `rules/` |
//! | the table of Services | `services` |
//! | the table of NetworkPolicies | `policies` |
//! | the table of routes between the nodes | `routes` |
//! | the controller for the address pool and the virtual IPs | `virtual_ips` |
//! | the controller for additional ServiceCIDRs | `service_ranges` |
//! | the controller that keeps new pods off nodes whose network is cut off | `taints` |
//! | the `Network` gRPC service: the encryption stage, and the list of open ports | `api`, [`open_ports`] |
//! | how a node applies the tables | `nodeagent/network` |
#![forbid(unsafe_code)]

mod api;
pub mod open_ports;
mod policies;
mod routes;
mod service_ranges;
mod services;
mod taints;
mod virtual_ips;

use std::sync::Arc;

use minipod_apiserver_members::Members;
pub use minipod_apiserver_network_rules::RECORDS;
use minipod_apiserver_nodes::{RouteTable, network::RuleTables, policies::PolicyTables, virtual_ips::VirtualIpLists};
use minipod_apiserver_runtime::Runtime;
use minipod_proto::v1::network_server::NetworkServer;
use tokio::sync::watch;
use tonic::service::RoutesBuilder;

use crate::{
    api::NetworkApi, open_ports::OpenPorts, service_ranges::ServiceRangeController, taints::NetworkTaintController,
    virtual_ips::VirtualIpController,
};

/// The tables that the sessions push to the node agents. Each delivers its new versions.
pub struct NetworkTables {
    /// The routes between the nodes.
    pub routes: watch::Receiver<Option<Arc<RouteTable>>>,
    /// The Services and their endpoints.
    pub services: RuleTables,
    /// The NetworkPolicies, and the pods that they select.
    pub policies: PolicyTables,
    /// The virtual IPs.
    pub virtual_ips: VirtualIpLists,
}

/// Starts the controllers, and the loops that maintain the tables. `api_port` is this server's secure port, or 0.
#[must_use]
pub fn start(runtime: &Runtime, members: Members, api_port: u16) -> NetworkTables {
    let registry = || Arc::clone(&runtime.registry);
    let (route_sender, routes) = watch::channel(None);
    let (service_sender, services) = watch::channel(None);
    let (virtual_ip_sender, virtual_ips) = watch::channel(None);

    runtime.spawn(routes::run(registry(), virtual_ips.clone(), route_sender));
    runtime.spawn(services::run(registry(), members, service_sender, Arc::clone(&runtime.sessions.table_revisions)));
    let policies = policies::start(runtime);

    runtime.start_controller(ServiceRangeController { registry: registry() });
    runtime.start_controller(NetworkTaintController { registry: registry() });
    runtime.start_controller(VirtualIpController::new(runtime, api_port, virtual_ip_sender));

    NetworkTables { routes, services, policies, virtual_ips }
}

/// Adds the `Network` gRPC service.
pub fn add_services(services: &mut RoutesBuilder, runtime: &Runtime, members: Members) {
    let own = runtime.sessions.identity().clone();
    let open_ports = OpenPorts { chain: Arc::clone(&runtime.chain), own, members };
    services.add_service(NetworkServer::new(NetworkApi { registry: Arc::clone(&runtime.registry), open_ports }));
}
