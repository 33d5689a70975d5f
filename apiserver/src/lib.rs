//! The API server: stores the cluster's objects, binds pods to nodes, and talks to the nodes' agents.
//!
//! All lasting state is in the store, so any number of API servers may run. The parts of a server, and the data that
//! flows between them:
//!
//! ```text
//!  etcd ──feed──▶ cache ──Subscription (bounded)──▶ Watch streams, node sessions, routes, namespaces
//!    ▲             │ Arc<Entry>
//!    │ txn         ▼
//!  storage ◀── registry (compare-and-swap) ◀── write chain ◀── gRPC, HTTPS, controllers, tasks
//!    ▲
//!    └──────── binding (pods, ledgers and conflict keys in one transaction, by rules) ◀── Scheduling
//!
//!  PodAccess, Images ──OpenStream──▶ session ──▶ agent ──Tunnel──▶ tunnels ──▶ PodAccess, Images
//!                  └──Relay──▶ the API server that holds the node's session, which does the same
//! ```
//!
//! A request passes the crates beside this one in this order: `auth`, then `grpc` or `kubernetes`, then `write` and
//! `kinds` for a write or `cache` for a read, and at last `storage`. This crate joins them:
//!
//! | module | what it does |
//! |---|---|
//! | `program` | reads the flags |
//! | `serve` | opens the store and the ports, and starts the tasks |
//! | `tasks` | the background work, such as noticing silent nodes and emptying deleted namespaces |
//! | `problems` | keeps the list of problems, and shows each user a part of it |
//! | `controller_manager` | runs the controllers on their queues, and performs the plans for Deployments and the like |
//!
//! Each watch and each session has a task of its own. A tunnel and a relay have one for each direction.
#![forbid(unsafe_code)]

pub mod controller_manager;
pub mod problems;
pub mod program;
pub mod serve;
pub mod tasks;
#[cfg(test)]
mod test_chain;
