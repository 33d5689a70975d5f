//! Registers nodes and talks to their agents. `minipod_apiserver::tasks::contact` notices nodes that are silent.
//!
//! An agent first registers its node. Then it opens a session: one stream on which the API server sends the node's
//! pods, and the agent reports their states. One API server holds the session. The next session may go to another
//! server.
//!
//! | module | what it does |
//! |---|---|
//! | [`register`] | creates and refreshes Node objects, and gives each its pod addresses ([`cidr`], [`ranges`]) |
//! | [`session`] | the stream of one agent; [`sources`] sends ConfigMaps, Secrets and volume claims on it |
//! | [`volumes`] | tells nodes how to mount PersistentVolumes, and records their CSI drivers |
//! | [`pod_streams`] | opens the streams of logs, exec, attach, copy and port-forward |
//! | [`deleted_pods`] | finds and reads the logs that nodes keep of gone pods; `origins` tells the nodes whose these are |
//! | [`last_lines`] | keeps the end of the log of the pod that has made a release fail |
//! | `pod_compat` | gives pods the form for agents of earlier releases |
//! | [`reports`] | the agent's reports while they wait for the store |
//! | [`routes`] | the table of routes between the nodes, and the messages that send it to the agents |
//! | [`encryption_stage`] | reads and changes the stage of the encryption between nodes |
//! | [`peers`] | checks the keys and addresses of nodes, and describes each node for the WireGuard of the others |
//! | `network` | the table of Services and NetworkPolicies, and the messages that send it to the agents |
//! | [`gateway`] | the table of the gateway, and the messages that send it to the agents |
//! | [`vip_owners`] | finds the holder of each moving address |
//! | [`virtual_ips`] | sends the addresses for which the nodes elect a holder |
//! | `image_table` | sends the images that belong to the cluster |
//! | `wakes` | wakes the stopped workloads for which a node holds connections |
//! | [`lease`] | grants leases: promises not to move the pods of a node for some time |
//! | [`outage`] | records events about silent nodes |
//! | [`shutdown`] | records the shutdown of a machine, and moves its pods |
//! | [`labels`] | refuses the labels that a node may not give itself |
//! | [`control_plane`] | labels the nodes of API servers, and marks them as relays |
//! | `extended_resources` | keeps the resources that users add to a node's status |
//! | [`duplicates`] | refuses a second machine with the name of a node |
//! | [`other_cluster`] | detects a node whose pods belong to another cluster |
//! | [`pressure`] | taints nodes that run short of memory, disk space or process ids |
#![forbid(unsafe_code)]

pub mod cidr;
pub mod control_plane;
pub mod deleted_pods;
pub mod duplicates;
pub mod encryption_stage;
mod extended_resources;
pub mod gateway;
mod image_table;
pub mod labels;
pub mod last_lines;
mod lease;
pub mod network;
mod origins;
pub mod other_cluster;
pub mod outage;
pub mod peers;
mod pod_compat;
pub mod pod_streams;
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
pub mod virtual_ips;
pub mod volumes;
mod wakes;

pub use self::routes::{RouteTable, RouteTables};
