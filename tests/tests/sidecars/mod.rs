//! End-to-end tests of Sidecar objects, which inject a container into running pods. The kernel's list of processes
//! shows which sidecars and apps a rollout has changed.
//!
//! To save time, the cases of a file share one cluster. They run concurrently, each in its own namespace.

mod broken;
mod fleet;
mod harm;
mod images;
mod in_place;
mod processes;
mod selection;
mod serving;
mod team;

use std::net::SocketAddr;

use minictl::local::{NodeOptions, Options};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::port::free_port;
use minipod_tests::registry::Registry;

/// Starts a cluster of the nodes `a` and `b`, and a registry that they reach.
async fn start_with_registry(start_registry: fn(SocketAddr) -> Registry) -> (Cluster, Registry) {
    let port = free_port();
    let nodes = ["a", "b"].map(|name| NodeOptions::with_memory(name, "1Gi")).into();
    let cluster = Cluster::start_with(Options { registry_port: Some(port), ..Options::new(bin_dir(), nodes) }).await;
    let registry = start_registry((cluster.local.names().gateway(), port).into());
    (cluster, registry)
}

/// Checks the invariants of `minictl check`, and takes the cluster down.
async fn check_and_stop(cluster: Cluster) {
    let report = minictl::check::run(cluster.client()).await.expect("a report");
    assert!(report.broken().is_empty() && report.unchecked().is_empty(), "{report}");
    cluster.local.stop().expect("taken down");
}
