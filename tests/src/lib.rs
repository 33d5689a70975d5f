//! Tests of whole clusters. This library holds what the end-to-end tests and the benchmarks share.
//!
//! - [`kernel`] reads a pod's processes, namespaces, mounts and cgroups from the kernel, so that tests do not depend on
//!   minipod's own reports.
//! - [`wait`] repeats a check until it succeeds, and reports the last failure if it does not succeed in time.
//! - [`podman`] runs podman, with which the benchmarks compare minipod.
//! - [`cluster`] starts a cluster of the real programs on this machine and has helper functions for tests.
//! - [`hollow`] simulates nodes, for tests of the control plane. [`plane`] starts a control plane without nodes.
//!   [`wire`] calls the API with little CPU time, so that a benchmark measures the servers and not its own client.
//!   [`target`] makes connections with or without a login. `rest` is a client of Kubernetes' HTTP API.
//! - [`faults`] cuts the network links of nodes, and waits for pods to move. [`storage`] has a CSI driver.
//! - [`databases`] runs PostgreSQL and SQLite on claims, and records which transactions they acknowledge.
//! - [`web`] has a web site, its routes and its clients.
//! - [`world`] is an encrypted cluster of machines behind NAT and at providers. [`capture`] listens between nodes, and
//!   [`netns`] runs code in the network of a machine or a pod.
//! - [`alarm_receiver`] records the messages of alarms.
//! - [`port`] finds free ports for servers. [`registry`] starts an image registry; the node agent's tests use the same
//!   code.
//! - [`e2e`] is the benchmark `schedule-e2e`, [`scale`] the benchmark `apiserver`, and [`access`]
//!   the benchmark `access`.
#![forbid(unsafe_code)]

pub mod access;
pub mod alarm_receiver;
pub mod capture;
pub mod cluster;
pub mod databases;
pub mod e2e;
pub mod faults;
pub mod hollow;
pub mod kernel;
pub mod manual;
pub mod netns;
pub mod plane;
pub mod podman;
pub mod port;
#[path = "../../nodeagent/tests/support/registry.rs"]
pub mod registry;
pub mod rest;
pub mod scale;
pub mod sleeper;
pub mod standby_disks;
pub mod storage;
pub mod target;
pub mod wait;
pub mod web;
pub mod wire;
pub mod world;

// The module `registry` takes this limit from its parent.
use wait::WAIT_TIMEOUT;
