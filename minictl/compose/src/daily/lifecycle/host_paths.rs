//! Keeps `start` and `restart` from running a service on a host path that has vanished, as with an unmounted disk. The
//! node would create it empty.

use std::path::Path;

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::volumes::engine::on_this_node;
use minipod_compose::data_layout::{NODE_LABEL, is_system_path};
use minipod_proto::v1::{Object, PersistentVolumeClaim, Pod};
use minipod_proto::{claims, templates};

use crate::daily::stopped::{has_finished, is_stopped};

/// It sees only the paths of workloads whose node is this machine.
pub async fn check(connection: &Connection, workloads: impl Iterator<Item = &Object>) -> Result<(), CliError> {
    for workload in workloads.filter(|workload| is_stopped(workload) || has_finished(workload)) {
        let meta = workload.meta();
        let pod = templates::pod_of(workload).unwrap_or_default();

        // A pod waits by itself for a path that has a type.
        let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
        let mut paths = sources.filter(|source| source.r#type.is_empty()).map(|source| Path::new(&source.path));
        let Some(path) = paths.find(|path| !is_system_path(path) && !path.try_exists().unwrap_or(true)) else {
            continue;
        };

        let connection = connection.in_namespace(&meta.namespace);
        let Some(node) = node_of(&connection, &pod).await else { continue };
        if on_this_node(&connection, path, Some(&node)).await.is_some_and(|(found, _)| found == node) {
            return Err(CliError::failed(
                format!("service {}: its mounted path {} is gone from node {node}", meta.name, path.display()),
                "nothing was started. Mount its disk. To start without that data, create the directory",
            ));
        }
    }
    Ok(())
}

/// The node that a pod names, or else that of its PVCs.
async fn node_of(connection: &Connection, pod: &Pod) -> Option<String> {
    if let Some(node) = pod.spec().node_selector.get(NODE_LABEL) {
        return Some(node.clone());
    }

    for name in claims::of_pod(pod) {
        let claim = connection.client.get::<PersistentVolumeClaim>(&connection.namespace, name).await.ok()?;
        if let Some(node) = claim.node() {
            return Some(node.to_owned());
        }
    }
    None
}
