//! The API server's side of the node protocol: registers nodes and communicates with their agents.
//! `minipod_apiserver::tasks::node_monitor` detects unreachable nodes.
//!
//! An agent first registers its node. It then opens a *session*: a bidirectional gRPC stream on which the API server
//! sends the node's pods, and the agent reports their status. One API server holds the session. The next session may go
//! to another server.
//!
//! | registration | purpose |
//! |---|---|
//! | [`register`], [`cidr`], `ranges` | create and update Node objects, and allocate pod CIDRs |
//! | [`labels`], [`duplicates`] | reject reserved labels, and a second machine with the same node name |
//! | [`copies`] | recognizes such a machine as a running copy of the node, and reports it |
//! | [`other_cluster`] | detects a node whose pods belong to another cluster |
//! | `history` | detects a datastore that lacks changes that a node has seen |
//! | [`control_plane`] | labels the nodes that run API servers |
//! | [`peers`], [`encryption_stage`] | WireGuard peers, and the rollout of encryption between nodes |
//! | [`level`] | raises the cluster's level, and checks that agents support it |
//!
//! | sent to agents | purpose |
//! |---|---|
//! | [`session`] | runs one agent's stream, and sends its pods |
//! | [`sources`] | the ConfigMaps, Secrets and PVCs that those pods use |
//! | `routes`, [`network`], [`policies`], [`gateway`] | node routes, Services, NetworkPolicies and ingress routes |
//! | [`virtual_ips`], [`vip_owners`], [`vip_site`] | virtual IPs, their owners and their site |
//! | `image_table`, `origins` | images from `minictl image load`, and metadata for log retention |
//! | [`image_queries`] | requests to resolve and pull images before a rollout |
//! | [`pod_tokens`] | ServiceAccount tokens that are bound to a pod |
//! | `lease` | leases: promises not to reschedule a node's pods for some time |
//! | [`volumes`] | mount instructions for PersistentVolumes; also records CSI drivers |
//!
//! | received from agents | purpose |
//! |---|---|
//! | [`reports`] | queues status reports until they are stored |
//! | [`confirmation`] | a node's confirmation that its pods' statuses are up to date |
//! | [`outage`], `shutdown` | record node outages and shutdowns, and move pods after a shutdown |
//! | [`pressure`] | taints nodes under memory, disk or PID pressure |
//! | `extended_resources` | preserves the resources that users add to a node's status |
//! | `wakes` | wakes scaled-to-zero workloads when connections arrive |
//! | [`pod_streams`] | logs, exec, attach, copy and port-forward |
//! | [`deleted_pods`], [`last_lines`] | logs of deleted pods, and of pods that failed a rollout |
#![forbid(unsafe_code)]

pub mod cidr;
pub mod confirmation;
pub mod control_plane;
pub mod copies;
pub mod deleted_pods;
pub mod duplicates;
pub mod encryption_stage;
mod extended_resources;
pub mod gateway;
pub mod history;
pub mod image_queries;
mod image_table;
pub mod labels;
pub mod last_lines;
mod lease;
pub mod level;
pub mod network;
mod origins;
pub mod other_cluster;
pub mod outage;
pub mod peers;
pub mod pod_streams;
pub mod pod_tokens;
pub mod policies;
pub mod pressure;
mod ranges;
pub mod register;
pub mod reports;
mod routes;
pub mod session;
mod shutdown;
pub mod sources;
pub mod vip_owners;
pub mod vip_site;
pub mod virtual_ips;
pub mod volumes;
mod wakes;

use minipod_proto::{Kind, annotation_record::RecordType};

pub use self::routes::{RouteTable, RouteTables};

/// The records that this crate stores in annotations.
pub const RECORDS: &[RecordType] = &[RecordType::on::<history::LastSeen>(Kind::Node)];
