//! `minictl`, minipod's kubectl-like command-line client. This crate is portable: it builds for Linux and macOS. The
//! crate `minictl-machine`, in `minictl/machine`, adds the commands that administer a Linux machine.
//!
//! To follow a command, start at `cli` and then open its file in `commands`.
//!
//! ```text
//! Entry points
//!   cli               parses the command line and dispatches to a command
//!   commands          one module per command, with its options
//!   reports           the output of `why` and the dashboard, for in-process tests
//!   shared            what `minictl-machine` uses of the private modules
//!
//! Input
//!   args              shared option values, such as durations and output formats
//!   manifests         reads objects from files
//!   targets           resolves arguments such as `pod/web` to objects
//!   public_ports      the note about ports at public addresses
//!   pod_choice        picks a pod for arguments such as `deploy/web`
//!   sites             Ingress host names and their URLs
//!   local_clusters    finds the clusters that `minictl up` has started on this machine
//!
//! Talking to the cluster
//!   connection        server addresses, credentials, contexts and the namespace
//!   resources         API discovery, and requests to the Kubernetes HTTP API
//!   containers        picks a container, and connects the user's terminal to it
//!   waiting           waits for an object to reach a state
//!   rollouts          tracks a Deployment's rollout
//!   operations        starts and tracks volume moves, backups and restores
//!   sleep_workloads   finds workloads that scale to zero or freeze when idle
//!   waking            wakes such a workload, and waits for its pods
//!   loaded_images     looks up images uploaded with `minictl image load`
//!   acceptance        finds the nodes that do not follow the datastore
//!   members           removes a datastore member without losing quorum
//!   check             checks the invariants of a live cluster
//!   upgrade_notes     selects the upgrade and downgrade notes that concern a cluster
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

mod acceptance;
mod args;
pub mod check;
mod commands;
mod compat;
mod connection;
pub mod console;
mod container_states;
mod containers;
pub mod error;
pub mod events;
mod fields;
mod files;
pub mod gateway;
pub mod images;
pub mod local_clusters;
mod manifests;
mod members;
pub mod network;
mod objects;
mod output_file;
mod pod_choice;
pub mod problems;
mod resources;
mod rollouts;
mod sleep_workloads;
mod targets;
mod upgrade_notes;
mod view;
pub mod volumes;
mod waiting;
mod waking;
pub mod why;
