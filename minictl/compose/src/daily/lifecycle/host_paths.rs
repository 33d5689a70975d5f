//! Keeps `start` and `restart` from running a service on a host path that has vanished, as with an unmounted disk. The
//! node would create it empty, or `restart` would stop a container that cannot start again.

use std::path::Path;

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::volumes::engine::on_this_node;
use minipod_compose::data_layout::{NODE_LABEL, is_system_path};
use minipod_compose::real_files;
use minipod_proto::v1::{Object, PersistentVolumeClaim, Pod};
use minipod_proto::{claims, templates};

use crate::daily::deployed::DeployedService;
use crate::daily::stopped::{has_finished, is_stopped};

/// It sees only the paths of workloads whose node is this machine.
pub async fn check(connection: &Connection, workloads: impl Iterator<Item = &Object>) -> Result<(), CliError> {
    for workload in workloads.filter(|workload| is_stopped(workload) || has_finished(workload)) {
        let meta = workload.meta();
        let pod = templates::pod_of(workload).unwrap_or_default();

        // A pod waits by itself for a path that has a type.
        let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
        let mut paths = sources.filter(|source| source.r#type.is_empty()).map(|source| Path::new(&source.path));
        let Some(path) = paths.find(|path| !is_system_path(path) && is_missing(path)) else {
            continue;
        };

        if let Some(node) = node_if_here(&connection.in_namespace(&meta.namespace), &pod, path).await {
            return Err(CliError::failed(
                format!("service {}: its mounted path {} is gone from node {node}", meta.name, path.display()),
                "nothing was started. Mount its disk. To start without that data, create the directory",
            ));
        }
    }
    Ok(())
}

/// Fails if one of these services has lost a real file. Its running container still has the file.
pub async fn check_real_files(connection: &Connection, services: &[DeployedService<'_>]) -> Result<(), CliError> {
    for service in services {
        let pod = templates::pod_of(service.workload).unwrap_or_default();
        let mut own = real_files::of_pod(&pod).into_iter().filter(|file| file.container == service.container);
        let Some(file) = own.find(|file| is_missing(file.path)) else { continue };

        let connection = connection.in_namespace(&service.workload.meta().namespace);
        if let Some(node) = node_if_here(&connection, &pod, file.path).await {
            return Err(CliError::failed(
                format!("service {}: its mounted path {} is gone from node {node}", service.name, file.path.display()),
                "nothing was restarted. To get it back from the cluster: minictl compose data recover",
            ));
        }
    }
    Ok(())
}

fn is_missing(path: &Path) -> bool {
    !path.try_exists().unwrap_or(true)
}

/// The node of a pod, if it sees the same files around `path` as this machine.
async fn node_if_here(connection: &Connection, pod: &Pod, path: &Path) -> Option<String> {
    let node = node_of(connection, pod).await?;
    let (found, _) = on_this_node(connection, path, Some(&node)).await?;

    (found == node).then_some(node)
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
