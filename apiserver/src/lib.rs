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

pub mod controller_manager;
pub mod program;
pub mod serve;
pub mod tasks;
