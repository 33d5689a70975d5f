//! Support library for minipod's end-to-end tests and benchmarks.
//!
//! Clusters:
//! - [`cluster`] starts a local cluster of the real binaries, and [`plane`] a control plane without nodes.
//! - [`hollow`] simulates nodes, like the "hollow" nodes of Kubernetes' kubemark.
//! - [`world`] runs an encrypted cluster across a simulated internet with NAT.
//! - [`faults`] cuts node links and waits for failover. `standby_disks` inspects and corrupts volume replicas.
//! - [`failing_disk`] puts a daemon's directory on a disk that turns read-only or loses its page cache.
//! - [`separate_disks`] gives two nodes different content at one path.
//!
//! Clients:
//! - [`target`] connects to an API server, with or without credentials.
//! - `rest` is a client for the Kubernetes HTTP API.
//! - [`wire`] makes cheap gRPC calls, so that a benchmark measures the servers and not its own client.
//!
//! Workloads and mocks:
//! - [`filebox`] is the reference app of real programs, with a client that records its writes and a check of its data.
//! - [`databases`] runs PostgreSQL and SQLite on persistent volumes, and records acknowledged transactions.
//! - [`web`] has a web site with routes and clients, and `sleeper` an app that is paused or scaled to zero when idle.
//! - [`storage`] has a CSI driver, and [`alert_receiver`] an alert webhook.
//! - [`registry`] starts an image registry, with the same code as the node agent's tests.
//!
//! Utilities:
//! - [`kernel`] reads a pod's processes, namespaces, mounts and cgroups, so that tests need not trust minipod's
//!   reports.
//! - [`capture`] captures packets between nodes, and [`netns`] runs code in a network namespace.
//! - [`docker`] provides Docker Compose v2, and loads the test images into Docker.
//! - [`app_registry`] gives a cluster a registry whose tags a test can move.
//! - [`wait`] retries a check, and reports the last failure on timeout.
//! - [`port`] finds free ports, and `manual` adapts documented commands to a checkout.
//!
//! Benchmarks:
//! - [`e2e`] is `schedule-e2e`, [`scale`] is `apiserver`, and [`access`] is `access`.
//! - [`podman`] runs podman as a baseline.
#![forbid(unsafe_code)]

pub mod access;
pub mod alert_receiver;
pub mod app_registry;
pub mod boot_alone;
pub mod capture;
pub mod cluster;
pub mod databases;
pub mod docker;
pub mod e2e;
pub mod failing_disk;
pub mod faults;
pub mod filebox;
pub mod hollow;
pub mod kernel;
pub mod manual;
pub mod netns;
pub mod overload;
pub mod plane;
pub mod podman;
pub mod port;
#[path = "../../nodeagent/tests/support/registry.rs"]
pub mod registry;
pub mod rest;
pub mod scale;
pub mod separate_disks;
pub mod sleeper;
pub mod small_disk;
pub mod standby_disks;
pub mod storage;
pub mod target;
pub mod wait;
pub mod web;
pub mod wire;
pub mod world;

// The `registry` module imports this limit from its parent.
use wait::WAIT_TIMEOUT;
