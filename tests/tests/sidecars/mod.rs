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

use minipod_tests::app_registry::start_with_registry;
use minipod_tests::cluster::Cluster;

/// Checks the invariants of `minictl check`, and takes the cluster down.
async fn check_and_stop(cluster: Cluster) {
    let report = minictl::check::run(cluster.client()).await.expect("a report");
    assert!(report.broken().is_empty() && report.unchecked().is_empty(), "{report}");
    cluster.local.stop().expect("taken down");
}
