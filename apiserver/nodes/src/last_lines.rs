//! Saves the last log lines of the pod that failed a guarded rollout (one that rolls back automatically), because the
//! rollback deletes that pod.
//!
//! The lines are stored under their own datastore keys, not in any object, so only the logs API can read them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::StreamExt;
use minipod_api_types::ClusterView;
use minipod_apiserver_storage::{KeyWrite, error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    annotation_record::RecordError,
    guarded_rollouts::{FailedPod, GuardVerdict},
    in_place,
    v1::{
        FindRetainedPodsRequest, LogsRequest, ObjectMeta, Pod, RetainedPodLogsRequest, open_stream::Request,
        tunnel_frame::Frame,
    },
};
use tokio::time::{Instant, timeout, timeout_at};

use crate::deleted_pods::DeletedPodLogs;

/// The key prefix, followed by `NAMESPACE/POD`.
const KEY_PREFIX: &str = "/minipod/lastlines/";
const LINES: i64 = 20;
/// Longer output is truncated to its last bytes.
const MAX_SAVED_BYTES: usize = 8 << 10;
const READ_BYTES: i64 = 1 << 20;
/// The rollback waits for the node, so a hung node must not block it.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pod that a Deployment records as the cause of its failed rollout.
///
/// # Errors
/// When the record is unreadable.
pub fn failed_pod_of(deployment: &ObjectMeta) -> Result<Option<FailedPod>, RecordError> {
    Ok(GuardVerdict::of(deployment)?.and_then(|verdict| verdict.failed_pod))
}

/// Saves the log lines of a pod that still exists, unless they are already saved. If its node is too slow, the saved
/// text is empty, so that the rollback waits only once. Readers then get the lines from the node.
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

/// The log lines of a pod that failed a rollout. Unless they are stored, they come from its node, which also retains
/// the logs of deleted pods.
pub(crate) async fn read(
    registry: &Arc<Registry>,
    tunnels: &Arc<Tunnels>,
    user: &User,
    namespace: &str,
    pod: &str,
) -> Result<Bytes, ApiError> {
    let key = keys::object_key(Kind::Pod, namespace, pod)?;
    registry.catch_up().await?;
    let blamed =
        find_blamed(registry, &key)?.ok_or_else(|| ApiError::NotFound { kind: Kind::Pod, key: key.clone() })?;
    let saved = stored(registry, &key).await?;
    if let Some(lines) = &saved
        && is_updated_in_place(registry, &key)
    {
        // The node may already run another version of the container.
        return Ok(lines.clone().into());
    }

    let mut lines = saved.unwrap_or_default();
    if lines.is_empty() {
        lines = of_node(registry, tunnels, &key, &blamed.container).await;
    }

    // The rollback may have stored the lines and deleted the pod meanwhile.
    if lines.is_empty() {
        lines = stored(registry, &key).await?.unwrap_or_default();
    }

    if lines.is_empty() && !registry.cache.has(Kind::Pod, &key) {
        let logs = DeletedPodLogs { registry: Arc::clone(registry), tunnels: Arc::clone(tunnels) };
        let retained = Box::pin(of_deleted_pod(&logs, user, namespace, &blamed));
        lines = timeout(NODE_TIMEOUT, retained).await.ok().flatten().unwrap_or_default();
    }

    Ok(lines.into())
}

fn is_updated_in_place(registry: &Registry, key: &str) -> bool {
    let object = ClusterView::get(&*registry.cache, Kind::Pod, key);
    object.is_some_and(|object| object.as_pod().is_some_and(|pod| pod.spec().in_place_update().is_some()))
}

/// Reads the last lines from the logs that a node has retained.
async fn of_deleted_pod(logs: &DeletedPodLogs, user: &User, namespace: &str, pod: &FailedPod) -> Option<Vec<u8>> {
    let search =
        FindRetainedPodsRequest { namespace: namespace.to_owned(), pod: pod.name.clone(), ..Default::default() };
    let found = logs.find(user, search).await.ok()?.pods.into_iter().next()?;
    let container = found.containers.iter().find(|container| container.name == pod.container)?;

    let tail = tail_request(namespace, &pod.name, &pod.container, container.previous.is_some());
    let request = RetainedPodLogsRequest { logs: Some(tail), uid: found.uid, node: found.node };
    let mut chunks = logs.open_logs(user, request).await.ok()?;
    let mut lines = Vec::new();
    while let Some(chunk) = chunks.next().await {
        append(&mut lines, &chunk.ok()?.data);
    }

    Some(lines)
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
        // An unreadable record may refer to the lines.
        if matches!(find_blamed(registry, &key), Ok(None)) {
            registry.storage.put(vec![KeyWrite::Delete(item.key)]).await?;
        }
    }

    Ok(())
}

/// Finds the Deployment's record that blames the pod with this key for a failed rollout. Fails if there is none,
/// but an unreadable one.
fn find_blamed(registry: &Registry, key: &str) -> Result<Option<FailedPod>, RecordError> {
    let Some((namespace, name)) = key.split_once('/') else { return Ok(None) };

    let mut otherwise = Ok(None);
    for deployment in ClusterView::list(&*registry.cache, Kind::Deployment, namespace) {
        match failed_pod_of(deployment.meta()) {
            Ok(Some(pod)) if pod.name == name => return Ok(Some(pod)),
            Ok(_) => {}
            Err(error) => otherwise = Err(error),
        }
    }

    otherwise
}

async fn stored(registry: &Registry, key: &str) -> Result<Option<Vec<u8>>, ApiError> {
    Ok(registry.storage.get_confidential(&format!("{KEY_PREFIX}{key}")).await?)
}

/// Fetches a container's last log lines from its node. `key` identifies the pod. Empty if the container has not run, or
/// if its node does not respond within 5 s.
pub async fn of_node(registry: &Registry, tunnels: &Tunnels, key: &str, container: &str) -> Vec<u8> {
    let object = ClusterView::get(&*registry.cache, Kind::Pod, key);
    let Some(pod) = object.as_ref().and_then(|object| object.as_pod()) else { return Vec::new() };
    if in_place::is_pending(pod) {
        return Vec::new();
    }
    let deadline = Instant::now() + NODE_TIMEOUT;

    // The container may restart at any moment. If it has a previous run, that run shows the failure.
    let current = timeout_at(deadline, of_run(tunnels, pod, container, false)).await.ok().flatten();
    if is_first_run_of_revision(pod, container) {
        return current.unwrap_or_default();
    }

    let previous = timeout_at(deadline, of_run(tunnels, pod, container, true)).await.ok().flatten();
    previous.or(current).unwrap_or_default()
}

/// Whether the container's previous run belongs to the time before an in-place update.
fn is_first_run_of_revision(pod: &Pod, container: &str) -> bool {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    pod.spec().in_place_update().is_some()
        && statuses.filter(|status| status.name == container && status.waiting_reason().is_none()).any(|status| {
            let previous = status.last_state.as_ref().and_then(|state| state.terminated.as_ref()?.details);
            previous.is_some_and(|details| details.settled_runs >= status.restart_count)
        })
}

fn tail_request(namespace: &str, pod: &str, container: &str, previous: bool) -> LogsRequest {
    LogsRequest {
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        previous,
        tail_lines: Some(LINES),
        limit_bytes: Some(READ_BYTES),
        ..LogsRequest::default()
    }
}

/// Appends output, and keeps only the last [`MAX_SAVED_BYTES`].
fn append(lines: &mut Vec<u8>, data: &[u8]) {
    lines.extend_from_slice(data);
    lines.drain(..lines.len().saturating_sub(MAX_SAVED_BYTES));
}

async fn of_run(tunnels: &Tunnels, pod: &Pod, container: &str, previous: bool) -> Option<Vec<u8>> {
    let request = tail_request(pod.namespace(), pod.name(), container, previous);
    let mut tunnel = tunnels.open(pod.node_name()?, Request::Logs(request), pod.uid()).await.ok()?;
    let mut lines = Vec::new();

    while let Some(frame) = tunnel.next().await.ok()? {
        if let Frame::Data(data) = frame {
            append(&mut lines, &data);
        }
    }

    Some(lines)
}
