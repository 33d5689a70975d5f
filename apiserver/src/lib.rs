//! The API server: stores the cluster's objects, binds pods to nodes, and talks to the nodes' agents.
//!
//! All lasting state is in the store, so any number of API servers may run. The parts of a server, and the data that
//! flows between them:
//!
//! ```text
//!  etcd ──feed──▶ cache ──Subscription (bounded)──▶ Watch streams, node sessions, routes, namespaces
//!    ▲             │ Arc<Entry>
//!    │ txn         ▼
//!  storage ◀── registry (defaults, validates, compare-and-swap) ◀── Objects, sessions, contact, namespaces, events
//!    ▲
//!    └──────── binding (pods, ledgers and conflict keys in one transaction, by rules) ◀── Scheduling
//!
//!  PodAccess, Images ──OpenStream──▶ session ──▶ agent ──Tunnel──▶ tunnels ──▶ PodAccess, Images
//!                  └──Relay──▶ the API server that holds the node's session, which does the same
//! ```
//!
//! [`serve`] starts a server: it opens the store, starts the tasks in [`loops`] and in [`cache::feed`], and serves the
//! gRPC API in [`services`] and Kubernetes' API in [`kubernetes`]. Each watch and each session has a task of its own. A
//! tunnel and a relay have one for each direction. [`controllers`] performs the plans for Deployments, Jobs and the like.
//!
//! A module uses only modules that are on lower lines in this list, so no two modules use each other:
//!
//! ```text
//!  program
//!  serve
//!  kubernetes  controllers
//!  services  loops
//!  cluster_keys  extensions
//!  members  auth
//!  tunnels  binding
//!  nodes
//!  registry  wire
//!  cache
//!  rules
//!  entry  space  rest
//!  keys  settings
//!  error  notes
//!  storage  ledger  events  pki  plain_door  pod_security
//!  keyring  planted
//! ```
#![forbid(unsafe_code)]

pub mod auth;
pub mod binding;
pub mod cache;
pub mod cluster_keys;
pub mod controllers;
pub mod entry;
pub mod error;
pub mod events;
pub mod extensions;
pub mod keyring;
pub mod keys;
pub mod kubernetes;
pub mod ledger;
pub mod loops;
pub mod members;
#[cfg(test)]
mod module_order;
pub mod nodes;
mod notes;
pub mod pki;
pub mod plain_door;
mod planted;
pub mod pod_security;
pub mod program;
pub mod registry;
pub mod rest;
pub mod rules;
pub mod serve;
pub mod services;
pub mod settings;
pub mod space;
pub mod storage;
#[cfg(test)]
mod test_rng;
pub mod tunnels;
mod wire;
