//! The background tasks of the API server itself. [`crate::serve`] starts them. Those of a feature, such as the network
//! or volumes, are in that feature's crate.
//!
//! The *controllers* reconcile single objects. `minipod_apiserver_runtime` runs each of them on a queue.
//!
//! | controller | what it does |
//! |---|---|
//! | [`namespaces`] | creates the namespace `default`, and empties deleted namespaces and custom kinds |
//! | [`budgets`] | keeps the status of disruption budgets up to date |
//! | [`accounts`] | gives each namespace the service account `default`, and a ConfigMap with the CA's certificate |
//! | [`credentials`] | gives token Secrets their token, and approved requests their certificate |
//! | [`api_services`] | checks whether the servers of APIServices are available |
//! | [`taints`] | deletes the pods that do not tolerate a `NoExecute` taint of their node |
//! | [`release_keys`] | passes the cluster's release keys to the machines |
//! | [`safe_defaults`] | labels the namespaces that have editors, and the public nodes among private ones |
//! | [`roles`] | writes the default roles, and watches all roles |
//! | [`api_endpoints`] | lists the API servers as the endpoints of the Service `kubernetes`, and labels their nodes |
//!
//! The other tasks have loops of their own. They are driven by timers, agent connections or datastore records.
//!
//! | task | what it does |
//! |---|---|
//! | [`node_monitor`] | marks unreachable nodes and their pods as not ready, and calls [`lost_nodes`] |
//! | [`lost_nodes`] | moves or deletes the pods of lost and deleted nodes |
//! | [`events`] | writes Event objects, and deletes old ones |
//! | [`space`] | checks how full the datastore is |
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
pub mod api_endpoints;
pub mod api_services;
pub mod budgets;
pub mod compaction;
pub mod credentials;
pub mod events;
pub mod health;
pub mod lost_nodes;
pub mod memory;
pub mod namespaces;
pub mod node_monitor;
pub(crate) mod own_name;
pub mod pki;
pub mod refused_nodes;
pub mod release_keys;
pub mod roles;
pub mod safe_defaults;
pub mod settings;
pub mod snapshots;
pub mod space;
pub mod taints;
