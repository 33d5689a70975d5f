//! The control plane of the *gateway*, minipod's built-in reverse proxy. It turns Ingresses and Gateway API objects
//! into the routing table that the nodes' proxies serve, and gets certificates for their hosts.
//!
//! | to change | go to |
//! |---|---|
//! | what an Ingress, an annotation or a route means, or what `minictl why` says about it | the crate in `rules/` |
//! | when a certificate is renewed, or how ACME works | the crate in `certificates/` |
//! | when the routing table is rebuilt, and the statuses and events of routes | `routes` |
//! | the loop that stores certificates in Secrets, and runs their orders | `site_certificates` |
//! | the `Gateway` gRPC service: explanations, access logs and traffic | `service` |
//! | how a guarded rollout gets the requests of its pods | `service/samples.rs` |
//! | how a request is proxied | `nodeagent/gateway` |
#![forbid(unsafe_code)]

mod routes;
mod service;
mod site_certificates;

use std::sync::Arc;

use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_runtime::Runtime;
use minipod_proto::v1::gateway_server::GatewayServer;
use tokio::sync::watch;
use tonic::service::RoutesBuilder;

use crate::service::GatewayApi;
pub use crate::service::samples::sample_requests;

/// Starts the loops that maintain the routing table and the certificates. Returns each new version of the table.
#[must_use]
pub fn start(runtime: &Runtime) -> GatewayTables {
    let Runtime { chain, sessions, pki, leader, .. } = runtime;
    let (sender, tables) = watch::channel(None);

    runtime.spawn(routes::run(Arc::clone(chain), sender, Arc::clone(&sessions.table_revisions)));
    runtime.spawn(site_certificates::run(Arc::clone(chain), pki.clone(), tables.clone(), Arc::clone(leader)));

    tables
}

/// Adds the `Gateway` gRPC service. `problem_haste` is the factor by which tests shorten the time limits of problem
/// detection, and otherwise 1.
pub fn add_services(services: &mut RoutesBuilder, runtime: &Runtime, tables: GatewayTables, problem_haste: u32) {
    let chain = Arc::clone(&runtime.chain);
    let tunnels = Arc::clone(&runtime.tunnels);
    services.add_service(GatewayServer::new(GatewayApi { chain, tunnels, tables, problem_haste }));
}
