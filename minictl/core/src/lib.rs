//! minictl's commands, apart from Compose, backups and the dashboard, and the modules that all commands share. This
//! crate is portable: it builds for Linux and macOS. The crate `minictl` has the command tree.
//!
//! Only what the other crates of minictl use is public, so that the compiler reports unused items.
//!
//! ```text
//! Commands
//!   commands          kubectl's verbs and the administration of the cluster, one module per command
//!   check             checks the invariants of a live cluster
//!   upgrade_notes     selects the upgrade and downgrade notes that concern a cluster
//!
//! Features, each with its commands and its views
//!   apps              the status of each Compose project or namespace, in one line
//!   gateway           `gateway`, and the URLs of sites
//!   images            `image`, and lookups of loaded images
//!   network           `network` and `address`
//!   problems          `problems`, `alerts` and `silence`
//!   rollouts          `rollout`, and the tracking of a rollout
//!   volumes           `volume`, and the tracking of moves, backups and restores
//!   why               `why`
//!
//! Input
//!   args              shared option values, such as durations and output formats
//!   manifests         reads objects from files
//!   targets           resolves arguments such as `pod/web` to objects
//!   pod_choice        picks a pod for arguments such as `deploy/web`
//!   local_clusters    finds the clusters that `minictl up` has started on this machine
//!
//! Talking to the cluster
//!   connection        server addresses, credentials, contexts and the namespace
//!   resources         API discovery, and requests to the Kubernetes HTTP API
//!   containers        picks a container, and connects the user's terminal to it
//!   events            reads the events about an object
//!   projects          reads the names that a Compose project gives its PVCs and workloads
//!   waiting           waits for an object to reach a state
//!   sleep_workloads   finds workloads that scale to zero or freeze when idle
//!   waking            wakes such a workload, and waits for its pods
//!   acceptance        finds the nodes that do not follow the datastore
//!   members           removes a datastore member without losing quorum
//!
//! Output
//!   view              formats objects, without I/O
//!   console           writes to standard output and standard error
//!   error             errors, with hints for the user
//!
//! Utilities
//!   objects           JSON conversion and display names
//!   fields            fields that several kinds share
//!   container_states  container status lookups
//!   files             writes files that only their owner can read
//!   output_file       validates output paths
//! ```
//!
//! There are no dependency cycles between these modules.
#![forbid(unsafe_code)]

pub mod acceptance;
pub mod apps;
pub mod args;
pub mod check;
pub mod commands;
pub mod connection;
pub mod console;
pub mod container_states;
pub mod containers;
pub mod error;
mod events;
pub mod fields;
pub mod files;
pub mod gateway;
pub mod images;
pub mod local_clusters;
pub mod manifests;
pub mod members;
pub mod network;
pub mod objects;
pub mod output_file;
pub mod own_node;
pub mod pod_choice;
pub mod problems;
pub mod projects;
pub mod resources;
pub mod rollouts;
pub mod sleep_workloads;
pub mod targets;
pub mod upgrade_notes;
pub mod view;
pub mod volumes;
pub mod waiting;
pub mod waking;
pub mod why;
