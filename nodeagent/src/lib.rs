//! The node agent, minipod's equivalent of the kubelet. It registers its machine as a Node, runs the pods that are
//! bound to it, and reports their status over a long-lived gRPC stream to an API server, the *session*.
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
//! A module depends only on modules in the rows below its own. A workspace test checks that no two modules depend on
//! each other.
//!
//! ```text
//!  program                  process startup and shutdown
//!  reset                    removes the pods, network and files of a stopped agent
//!  check                    validates the options and the machine, and runs a trial container
//!  agent                    assembles the components, and handles messages from the API server
//!  boot_record              what the node keeps on its disk to start pods without an API server
//!  migrate                  converts earlier formats of the data directory, and finds pods that need a restart
//!  config                   command-line flags
//!  housekeeping, streams    eviction and image garbage collection; user requests such as logs and exec
//!  volume_data              moves, backs up and restores the data of PersistentVolumeClaims
//!  kubelet_port             the optional kubelet API on port 10250
//!  pages                    kubelet-compatible metrics and stats summary endpoints
//!  warnings                 detects nearly full disks and volumes, clock skew, and overdue certificate renewal
//!  stats                    measures cgroups, network interfaces and volumes
//!  disk_survey              measures the disk usage of claims and images
//!  pod                      the pod lifecycle: planner, workers and steps
//!  volumes, security        pod volumes; user namespaces and sysctls
//!  devices                  device plugins and the Container Device Interface (CDI)
//!  node, pod_context        the machine, its network and its status; downward API values
//!  api                      the session, status reports, ConfigMaps and Secrets
//!  kubelet_dirs             /var/lib/kubelet and /var/log, as this node's pods see them
//!  paths                    the agent's directory layout
//!  freezer                  pauses pods with the cgroup freezer
//!  connections              connection limits for unauthenticated ports
//!  previous_release         what the agent sends and writes only for 0.1.3
//!  manifest, metrics        accessors for pod specs; the agent's own metrics
//! ```
#![deny(unsafe_code)]

pub mod agent;
pub mod api;
pub mod boot_record;
mod check;
pub mod config;
mod connections;
#[cfg(test)]
mod deletion_tests;
pub mod devices;
mod disk_survey;
pub mod freezer;
pub mod housekeeping;
pub mod kubelet_dirs;
pub mod kubelet_port;
pub mod manifest;
pub mod metrics;
mod migrate;
pub mod node;
pub mod pages;
pub mod paths;
pub mod pod;
pub mod pod_context;
pub mod previous_release;
pub mod program;
mod reset;
pub mod security;
pub mod stats;
pub mod streams;
pub mod volume_data;
pub mod volumes;
pub mod warnings;

// Re-exports from other crates, under the names that the agent's modules use.
pub use minipod_component_base::{clock, report};
pub use minipod_nodeagent_image as image;
pub use minipod_nodeagent_logs as logs;
pub use minipod_nodeagent_network as net;
pub use minipod_nodeagent_seccomp::{apparmor, seccomp};
