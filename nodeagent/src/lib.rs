//! The node agent of minipod.
//!
//! # Tasks and channels
//!
//! ```text
//!  API server ◀──Session──▶ session ──▶ Pods ──watch (Desired)──▶ worker ──▶ a task per step (execute)
//!      ▲                       ▲                                  │ ▲  ▲            │
//!      │                       └──────────── Outbox ◀─────────────┘ │  └─ outcome ──┘
//!      │                                                            │
//!      └─Tunnel─▶ streams ◀──watch (PodState)── worker              └─ events ── shim ◀──▶ podshim
//! ```
//!
//! Each pod has a worker ([`pod::worker`]), which owns the pod's whole state. In one loop, the worker plans the next
//! steps ([`pod::plan`], pure), starts them as tasks ([`pod::execute`], which makes no decisions), and handles their
//! outcomes. It also handles the events of the pod's supervisor, the `podshim` process that runs the pod's containers.
//! A task for each pod owns the connection to the supervisor ([`pod::shim`]).
//!
//! The state that has to survive a restart of the agent is in the pod's directory ([`pod::record`]) and in the
//! supervisor. When the agent starts, [`pod::recover`] starts a worker for each pod that it finds.
//!
//! The session ([`api::session`]) only transfers messages. Pods that the node already knows can start and run without a
//! connection to the API server.
//!
//! # Modules
//!
//! A module uses only modules that are listed in lines below its own line. `tests/tests/floors.rs` checks that no two
//! modules use each other.
//!
//! ```text
//!  program                  the process: starts the agent, and ends it
//!  reset                    removes the pods, the network and the files of an agent that does not run
//!  agent                    puts the parts together, and handles the messages of the API server
//!  config                   the command-line flags
//!  housekeeping, streams    evictions and the removal of images; the requests of users
//!  claim_data               moves, saves and restores the data of claims
//!  kubelet_port             the optional port 10250
//!  pages                    the kubelet's metrics and summary
//!  warnings                 nearly full disks and claims, a wrong clock, a login that is not renewed
//!  stats                    measures cgroups, network interfaces and volumes
//!  pod                      plans and performs the steps of pods
//!  volumes, security        the pods' volumes; their user ids and kernel parameters
//!  devices                  device plugins and CDI
//!  node, pod_facts          the machine, its network and its status; the values that manifests can refer to
//!  api                      the session, reports, ConfigMaps and Secrets
//!  kubelet_dirs             /var/lib/kubelet and /var/log, as this node's pods see them
//!  paths                    the agent's files
//!  freezer                  stops the processes of pods
//!  connections              limits the connections of ports that need no login
//!  free_memory              returns freed memory to the kernel
//!  manifest, metrics
//! ```
#![deny(unsafe_code)]

pub mod agent;
pub mod api;
pub mod claim_data;
pub mod config;
mod connections;
#[cfg(test)]
mod deletion_tests;
pub mod devices;
mod free_memory;
pub mod freezer;
pub mod housekeeping;
pub mod kubelet_dirs;
pub mod kubelet_port;
pub mod manifest;
pub mod metrics;
pub mod node;
pub mod pages;
pub mod paths;
pub mod pod;
pub mod pod_context;
pub mod program;
mod reset;
pub mod security;
pub mod stats;
pub mod streams;
pub mod volumes;
pub mod warnings;

// Modules of other crates, under the names that the agent's own modules use.
pub use minipod_component_base::{clock, report};
pub use minipod_nodeagent_image as image;
pub use minipod_nodeagent_logs as logs;
pub use minipod_nodeagent_network as net;
pub use minipod_nodeagent_seccomp::{apparmor, seccomp};
