//! Saves the last log lines of the pod that failed a guarded rollout (one that rolls back automatically), because the
//! rollback deletes that pod.
//!
//! The lines are stored under their own datastore keys, not in any object, so only the logs API can read them.

use std::time::Duration;

use bytes::Bytes;
use minipod_api_types::ClusterView;
use minipod_apiserver_storage::{KeyWrite, error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind, Resource,
    releases::{FailedPod, ReleaseVerdict},
    v1::{LogsRequest, ObjectMeta, Pod, open_stream::Request, tunnel_frame::Frame},
};

/// The key prefix, followed by `NAMESPACE/POD`.
const KEY_PREFIX: &str = "/minipod/lastlines/";
const LINES: i64 = 20;
/// Longer output is truncated to its last bytes.
const MAX_SAVED_BYTES: usize = 8 << 10;
const READ_BYTES: i64 = 1 << 20;
/// The rollback waits for the node, so a hung node must not block it.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pod that a Deployment records as the cause of its failed rollout.
pub fn failed_pod_of(deployment: &ObjectMeta) -> Option<FailedPod> {
    ReleaseVerdict::of(deployment)?.failed_pod
}

/// Saves the log lines of a pod that still exists, unless they are already saved.
///
/// # Errors
/// When the datastore fails.
pub async fn save(registry: &Registry, tunnels: &Tunnels, namespace: &str, pod: &FailedPod) -> Result<(), ApiError> {
    let key = format!("{namespace}/{}", pod.name);
    if registry.cache.has(Kind::Pod, &key) && stored(registry, &key).await?.is_none() {
        let lines = of_node(registry, tunnels, &key, &pod.container).await;
        registry.storage.put_confidential(&format!("{KEY_PREFIX}{key}"), lines).await?;
    }
    Ok(())
}

/// The log lines of a pod that failed a rollout. They come from its node until they are stored.
pub(crate) async fn read(
    registry: &Registry,
    tunnels: &Tunnels,
    namespace: &str,
    pod: &str,
) -> Result<Bytes, ApiError> {
    let key = keys::object_key(Kind::Pod, namespace, pod)?;
    registry.catch_up().await?;
    let blamed = find_blamed(registry, &key).ok_or_else(|| ApiError::NotFound { kind: Kind::Pod, key: key.clone() })?;
    let mut lines = stored(registry, &key).await?.unwrap_or_default();
    if lines.is_empty() {
        lines = of_node(registry, tunnels, &key, &blamed.container).await;
    }

    // The rollback may have stored the lines and deleted the pod meanwhile.
    if lines.is_empty() {
        lines = stored(registry, &key).await?.unwrap_or_default();
    }
    Ok(lines.into())
}

/// Deletes the saved lines of pods that no Deployment refers to any more.
///
/// # Errors
/// When the datastore fails. The next call deletes these lines too.
pub async fn delete_unused(registry: &Registry) -> Result<(), ApiError> {
    let (items, _) = registry.storage.all(KEY_PREFIX, 0).await?;
    if !items.is_empty() {
        // A rollout's failure is recorded before its log lines are.
        registry.catch_up().await?;
    }

    for item in items {
        let key = String::from_utf8_lossy(item.key.get(KEY_PREFIX.len()..).unwrap_or_default()).into_owned();
        if find_blamed(registry, &key).is_none() {
            registry.storage.put(vec![KeyWrite::Delete(item.key)]).await?;
        }
    }

    Ok(())
}

/// Finds the Deployment's record that blames the pod with this key for a failed rollout.
fn find_blamed(registry: &Registry, key: &str) -> Option<FailedPod> {
    let (namespace, name) = key.split_once('/')?;
    let deployments = ClusterView::list(&*registry.cache, Kind::Deployment, namespace);
    deployments.iter().filter_map(|deployment| failed_pod_of(deployment.meta())).find(|pod| pod.name == name)
}

async fn stored(registry: &Registry, key: &str) -> Result<Option<Vec<u8>>, ApiError> {
    Ok(registry.storage.get_confidential(&format!("{KEY_PREFIX}{key}")).await?)
}

/// Fetches a container's last log lines from its node. `key` identifies the pod. Empty if the container has not run, or
/// if its node does not respond within 5 s.
pub async fn of_node(registry: &Registry, tunnels: &Tunnels, key: &str, container: &str) -> Vec<u8> {
    let object = ClusterView::get(&*registry.cache, Kind::Pod, key);
    let Some(pod) = object.as_ref().and_then(|object| object.as_pod()) else { return Vec::new() };
    let both_runs = async {
        // The container may restart at any moment. If it has a previous run, that run shows the failure.
        let current = of_run(tunnels, pod, container, false).await;
        of_run(tunnels, pod, container, true).await.or(current)
    };
    tokio::time::timeout(NODE_TIMEOUT, both_runs).await.ok().flatten().unwrap_or_default()
}

async fn of_run(tunnels: &Tunnels, pod: &Pod, container: &str, previous: bool) -> Option<Vec<u8>> {
    let request = LogsRequest {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        container: container.to_owned(),
        previous,
        tail_lines: Some(LINES),
        limit_bytes: Some(READ_BYTES),
        ..LogsRequest::default()
    };
    let mut tunnel = tunnels.open(pod.node_name()?, Request::Logs(request), pod.uid()).await.ok()?;
    let mut lines = Vec::new();

    while let Some(frame) = tunnel.next().await.ok()? {
        if let Frame::Data(data) = frame {
            lines.extend_from_slice(&data);
            lines.drain(..lines.len().saturating_sub(MAX_SAVED_BYTES));
        }
    }

    Some(lines)
}
