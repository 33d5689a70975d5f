//! The command-line client `minictl`, and the cluster on one machine that `minictl demo`, `minictl up` and the tests
//! share.
//!
//! ```text
//! cli          the list of all commands: parses the command line and calls the command
//! commands     one file for each command, with its options
//!
//! operations   starts and follows moves, backups and restores
//! releases     follows the release of a Deployment
//! resources    finds custom resources, and sends requests to Kubernetes' HTTP API
//! targets      finds the objects that a command line names, such as `pod/web`
//! waking       wakes a workload for a command, and waits for its pods
//! pod_choice   chooses a pod of a workload or a Service, for words such as `deploy/web`
//! sleepers     finds the workloads that can sleep
//! loaded_images  reads the records of the images that belong to the cluster
//! manifests    reads objects from files
//! containers   chooses the container that a command uses, and connects the user to it
//! waiting      waits until an object reaches a state
//! services     starts and stops the daemons as systemd services of this machine
//! members      takes a member out of the store without stopping the cluster
//! connection   connects to the API servers: addresses, contexts and the namespace
//!
//! console      output: data on standard output, everything else on standard error
//! built_in     the images and examples that come with minipod
//! args         values of options, such as durations and output formats
//! objects      objects as JSON, and their names in messages
//! sites        host names of Ingresses, and their URLs
//! error        why a command failed, with advice for the user
//!
//! check        checks the invariants of a live cluster
//! view         formats objects for the user: pure functions of objects and the time
//! local        starts a whole cluster on this machine, and removes it
//!
//! fields            reads the fields that several kinds have in common
//! container_states  finds the status and the state of a container
//! files             writes files that only their owner may read
//! output_file       checks the output files that users name
//! ```
//!
//! No module imports another one that imports it back.
#![forbid(unsafe_code)]

mod args;
mod built_in;
pub mod check;
pub mod cli;
mod commands;
mod connection;
mod console;
mod container_states;
mod containers;
mod error;
mod fields;
mod files;
mod loaded_images;
pub mod local;
mod manifests;
mod members;
mod objects;
mod operations;
mod output_file;
mod pod_choice;
mod resources;
mod rollouts;
mod services;
mod sites;
mod sleep_workloads;
mod targets;
mod view;
mod waiting;
mod waking;
