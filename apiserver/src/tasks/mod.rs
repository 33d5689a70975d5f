//! The API server's background tasks. [`crate::serve`] starts them.
//!
//! The *controllers* reconcile single objects. [`crate::controller_manager`] runs each of them on a queue.
//!
//! | controller | what it does |
//! |---|---|
//! | [`namespaces`] | creates the namespace `default`, and empties deleted namespaces and custom kinds |
//! | [`budgets`] | keeps the status of disruption budgets up to date |
//! | [`claims`] | removes deleted PVCs and their data |
//! | [`volumes`] | binds PersistentVolumes to PVCs, attaches them, and creates the PVCs of ephemeral volumes |
//! | [`accounts`] | gives each namespace the service account `default`, and a ConfigMap with the CA's certificate |
//! | [`credentials`] | gives token Secrets their token, and approved requests their certificate |
//! | [`api_services`] | checks whether the servers of APIServices are available |
//! | [`claim_directories`] | marks PVCs as `Lost` while their node is gone or lacks their directory |
//! | [`taints`] | deletes the pods that do not tolerate a `NoExecute` taint of their node |
//! | [`network_taints`] | keeps new pods off the nodes whose pod network is cut off |
//! | [`virtual_ips`] | assigns pool addresses to LoadBalancers, and lists the virtual IPs for the nodes |
//! | [`service_ranges`] | writes the status of additional ServiceCIDRs, and removes deleted ones |
//! | [`images`] | keeps two replicas of each image from `minictl image load`; only the leader runs it |
//! | [`release_keys`] | passes the cluster's release keys to the machines |
//! | [`safe_defaults`] | labels the namespaces that have editors, and the public nodes among private ones |
//! | [`roles`] | writes the default roles, and watches all roles |
//! | [`api_endpoints`] | lists the API servers as the endpoints of the Service `kubernetes`, and labels their nodes |
//!
//! The other tasks have loops of their own. They are driven by timers, agent connections or datastore records, or build
//! a table that is pushed to the node agents.
//!
//! | task | what it does |
//! |---|---|
//! | [`node_monitor`] | marks unreachable nodes and their pods as not ready, and calls [`lost_nodes`] |
//! | [`lost_nodes`] | moves or deletes the pods of lost and deleted nodes |
//! | [`routes`] | keeps the table of routes between the nodes |
//! | [`network`] | keeps the table of Services for the nodes |
//! | [`policies`] | keeps the table of NetworkPolicies for the nodes |
//! | [`site_certificates`] | issues, orders and renews the certificates of the ingress proxy's hosts |
//! | [`gateway`] | keeps the ingress proxy's routing table, host name ownership, and the status of Ingresses |
//! | [`alerts`] | sends alerts, and heartbeats to external monitors |
//! | [`events`] | writes Event objects, and deletes old ones |
//! | [`space`] | checks how full the datastore is |
//! | [`data_facts`] | monitors the datastore, the API servers and the certificates for `minictl problems` |
//! | [`snapshots`] | saves snapshots of the datastore, and deletes old ones |
//! | [`compaction`] | compacts the datastore's history |
//! | [`health`] | tells the gRPC health service whether this server can serve |
//! | [`settings`] | stores the settings that all API servers share, and watches them |
//! | [`pki`] | gets the cluster's CA and Secret encryption keys, and renews certificates |
//! | [`admin_kubeconfig`] | keeps the list of all API servers in `admin.conf` |
//! | [`refused_nodes`] | writes into an unreachable node's status why its agent was refused |
//! | `own_name` | follows the address of this server's DNS name |
//! | [`memory`] | returns unused memory to the operating system |
//!
//! Every API server runs all of these tasks. So each step must be harmless if another server performs it too. The task
//! that fills the cache is in `minipod_apiserver_cache::reflector`, because nothing else may write to the cache.

pub mod accounts;
pub mod admin_kubeconfig;
pub mod alerts;
pub mod api_endpoints;
pub mod api_services;
pub mod budgets;
pub mod claim_directories;
pub mod claims;
pub mod compaction;
pub mod credentials;
pub mod data_facts;
pub mod events;
pub mod gateway;
pub mod health;
pub mod images;
pub mod lost_nodes;
pub mod memory;
pub mod namespaces;
pub mod network;
pub mod network_taints;
pub mod node_monitor;
pub(crate) mod own_name;
pub mod pki;
pub mod policies;
pub mod refused_nodes;
pub mod release_keys;
pub(crate) mod retry;
pub mod roles;
pub mod routes;
pub mod safe_defaults;
pub mod service_ranges;
pub mod settings;
pub mod site_certificates;
pub mod snapshots;
pub mod space;
pub mod taints;
pub mod virtual_ips;
pub mod volumes;
mod writes;

use futures_util::future::BoxFuture;
use minipod_component_base::shutdown::Shutdown;

/// Runs a task until the shutdown, which may drop the task at any `await`. So each write of the task must leave a
/// consistent state on its own. A task that has to clean up gets the [`Shutdown`] and is started without this function.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static, shutdown: &Shutdown) {
    spawn_boxed(Box::pin(task), shutdown.clone());
}

/// Not generic, so that tokio's task code is compiled once rather than per task.
fn spawn_boxed(task: BoxFuture<'static, ()>, shutdown: Shutdown) {
    tokio::spawn(async move {
        tokio::select! {
            () = task => {}
            () = shutdown.requested() => {}
        }
    });
}
