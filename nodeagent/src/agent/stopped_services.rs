//! Erases the files of stopped Compose services once their ReplicaSets are gone, as after `compose down`. A node hears
//! nothing of a workload without pods, so it asks. [`crate::housekeeping`] sends the question.

use minipod_proto::v1::LayerOwners;

use crate::pod::host::PodHost;
use crate::pod::kept_layers;

/// Erases in the background, because a layer can have many files.
pub(super) fn erase(host: &PodHost, gone: LayerOwners) {
    let paths = host.paths.clone();
    tokio::task::spawn_blocking(move || {
        for owner in &gone.owners {
            if let Err(error) = kept_layers::erase(&paths, owner) {
                tracing::warn!(error = crate::report::chain(&error), "the files of a removed service stay");
            }
        }
    });
}
