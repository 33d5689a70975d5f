//! The API server: stores the cluster's objects, binds pods to nodes, runs the controllers, and talks to the node
//! agents (minipod's kubelets).
//!
//! All persistent state is in the datastore (embedded, or an etcd), so any number of API servers can run. Data flows
//! through a server like this:
//!
//! ```text
//!  datastore ──reflector──▶ cache ──▶ watch streams, node sessions, controllers, tasks
//!    ▲                        │
//!    │ transactions           ▼
//!  storage ◀── registry (compare-and-swap) ◀── write chain ◀── gRPC, HTTPS, controllers, tasks
//!    ▲
//!    └──────── binding ◀── schedulers
//!
//!  logs, exec, images ──OpenStream──▶ session ──▶ agent ──tunnel──▶ back to the client
//!                     └──relay──▶ the API server that has the node's session
//! ```
//!
//! - The *write chain* applies defaults, admission and validation to every write.
//! - A *binding* assigns pods to nodes. The same transaction updates each node's resource ledger, and the conflict keys
//!   that keep concurrent bindings from violating inter-pod rules.
//! - A *session* is the long-lived stream between a node agent and an API server.
//! - A *tunnel* is an extra stream that an agent opens to serve one request.
//!
//! A request passes through the sibling crates in this order: `auth`, then `grpc` or `kubernetes`, then `write` and
//! `kinds` for a write or `cache` for a read, and finally `storage`. Each feature has a crate of
//! its own, with its controllers and gRPC services: `gateway`, `network`, `images`, `volumes` and `problems`. They run
//! on `runtime`. This crate wires all of them together:
//!
//! | module | purpose |
//! |---|---|
//! | `program` | parses the flags and runs the server |
//! | `serve` | opens the datastore and the ports, and starts everything else |
//! | `controller_manager` | runs the workload controllers |
//! | `tasks` | the server's own background work, such as node monitoring and namespace deletion |
//!
//! Each watch and each session runs in its own tokio task. Tunnels and relays have one per direction.
#![forbid(unsafe_code)]

pub mod controller_manager;
pub mod program;
pub mod serve;
pub mod tasks;
