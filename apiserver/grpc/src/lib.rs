//! The API server's gRPC services, as defined in api.proto. The handlers validate requests and delegate to other
//! crates. Start with `objects`, which serves `minictl apply`.
//!
//! | modules | purpose |
//! |---|---|
//! | `objects`, `decode` | create, read, update, delete and watch objects |
//! | `scheduling`, `explaining` | binding and preemption; queries to schedulers |
//! | `nodes`, `withheld` | node registration, agent control streams, and tunnels (per-request streams from agents) |
//! | `node_images`, `node_pages`, `node_volumes`, `routing` | other calls from node agents |
//! | `pod_access`, `retained_logs` | logs, exec, attach, copy and port-forward |
//! | `images`, `cluster_images`, `image_usage` | images on individual nodes, cluster-wide images, and their users |
//! | `image_tags` | resolves registry tags for clients |
//! | `identities`, `daemon_certificates`, `machine_names`, `unencrypted_joins` | tokens, certificates and joining machines |
//! | `stores`, `cluster_keys`, `encryption` | datastore administration, key rotation and network encryption |
//! | `gateway`, `inspections`, `timelines`, `usage`, `versions` | diagnostics |
//! | `scrubbing` | rereads and repairs the files of nodes and API servers |
//! | `upgrades` | passes the requests of `minictl upgrade` to nodes and API servers |
//! | `levels` | reads and raises the cluster's level |
//! | `restores` | reopens the cluster after a restore of its datastore |
//! | `open_ports` | the ports that other machines can reach |
//! | `cluster_features` | what all nodes and API servers support |
//! | `containers` | restarts one container of a pod |
//! | `workloads` | wakes scaled-to-zero workloads |
//! | `encoded`, `frames` | sends pre-encoded responses |
#![forbid(unsafe_code)]

pub mod cluster_features;
pub mod cluster_images;
pub mod cluster_keys;
pub mod containers;
mod daemon_certificates;
pub mod daemons;
mod decode;
pub mod encoded;
pub mod encryption;
pub mod explaining;
mod frames;
pub mod gateway;
pub mod identities;
pub mod image_tags;
mod image_usage;
pub mod images;
pub mod inspections;
pub mod levels;
mod machine_names;
pub mod node_images;
pub mod node_pages;
pub mod node_volumes;
pub mod nodes;
pub mod objects;
pub mod open_ports;
pub mod pod_access;
mod port_probes;
pub mod restores;
pub mod retained_logs;
pub mod routing;
pub mod scheduling;
pub mod scrubbing;
pub mod stores;
pub mod timelines;
mod unencrypted_joins;
pub mod upgrades;
pub mod usage;
pub mod versions;
pub mod withheld;
pub mod workloads;

pub use minipod_apiserver_cache::wire::REQUEST_LIMIT_BYTES;
