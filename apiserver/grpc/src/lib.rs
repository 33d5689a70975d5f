//! The gRPC services of api.proto that belong to no feature. The handlers validate requests and delegate to other
//! crates. Start with `objects`, which serves `minictl apply`. The services of the gateway, the network, images,
//! volumes and problems are in these features' crates.
//!
//! | modules | purpose |
//! |---|---|
//! | `objects`, `decode` | create, read, update, delete and watch objects |
//! | `scheduling`, `explaining` | binding and preemption; queries to schedulers |
//! | `nodes`, `withheld` | node registration, agent control streams, and tunnels (per-request streams from agents) |
//! | `node_pages`, `routing` | other calls from node agents |
//! | `pod_access` | logs, exec, attach, copy and port-forward; restarts containers, and wakes workloads |
//! | `identities`, `daemon_certificates` | tokens and certificates |
//! | `machine_names`, `unencrypted_joins`, `port_probes` | the checks of a joining machine |
//! | `stores`, `cluster_keys` | datastore administration, what follows a restore, and key rotation |
//! | `inspections`, `versions` | diagnostics, resource usage and scrubbing |
//! | `upgrades`, `daemons` | pass the requests of `minictl upgrade` to nodes and API servers |
//! | `levels` | reads and raises the cluster's level |
//! | `encoded`, `frames` | send pre-encoded responses |
#![forbid(unsafe_code)]

pub mod cluster_keys;
mod daemon_certificates;
pub mod daemons;
mod decode;
pub mod encoded;
pub mod explaining;
mod frames;
pub mod identities;
pub mod inspections;
pub mod levels;
mod machine_names;
pub mod node_pages;
pub mod nodes;
pub mod objects;
pub mod pod_access;
mod port_probes;
pub mod routing;
pub mod scheduling;
pub mod stores;
mod unencrypted_joins;
pub mod upgrades;
pub mod versions;
pub mod withheld;
