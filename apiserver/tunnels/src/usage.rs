//! Asks the nodes for their current CPU and memory usage.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::{Filter, entry::CachedObject};
use minipod_apiserver_storage::{Storage, error::ApiError, keys};
use minipod_proto::{
    Kind,
    v1::{MeasureRequest, NodeUsage, UsageReport, UsageRequest},
};
use tokio::time::Instant;
use tonic::Status;

use crate::Tunnels;

/// Timeout for querying all nodes. It is shorter than the client timeout.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of nodes queried concurrently. With this number, 5,000 nodes fit into the timeout.
const NODES_AT_ONCE: usize = 512;

impl Tunnels {
    /// The usage of the machines that a request selects.
    ///
    /// # Errors
    /// When the request is invalid, specifies a node that does not exist, or the datastore cannot be read.
    pub async fn usage_of_nodes(&self, storage: &Storage, request: &UsageRequest) -> Result<UsageReport, Status> {
        let nodes = self.to_measure(storage, Kind::Node, request).await?;
        Ok(UsageReport { nodes: self.measure(nodes.iter().map(|node| (node.key.clone(), Vec::new())).collect()).await })
    }

    /// The usage of the pods that a request selects.
    ///
    /// # Errors
    /// As [`Tunnels::usage_of_nodes`].
    pub async fn usage_of_pods(&self, storage: &Storage, request: &UsageRequest) -> Result<UsageReport, Status> {
        let mut uids_by_node: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for entry in self.to_measure(storage, Kind::Pod, request).await? {
            if !entry.node().is_empty() && entry.object.as_pod().is_some_and(|pod| !pod.is_terminal()) {
                uids_by_node.entry(entry.node().to_owned()).or_default().push(entry.object.meta().uid.clone());
            }
        }
        // Hide the usage of the whole machine, because the caller may be allowed to read only pods.
        let without_machine = |usage| NodeUsage { used: None, capacity: None, disk: None, ..usage };
        Ok(UsageReport { nodes: self.measure(uids_by_node).await.into_iter().map(without_machine).collect() })
    }

    /// The nodes or pods that a request is about.
    async fn to_measure(
        &self,
        storage: &Storage,
        kind: Kind,
        request: &UsageRequest,
    ) -> Result<Vec<Arc<CachedObject>>, ApiError> {
        let cache = &self.cache;
        cache.wait_for_revision(storage.revision().await?).await?;
        let namespace = if kind.namespaced() { request.namespace.as_str() } else { "" };
        if request.name.is_empty() {
            return Ok(cache.list(kind, &Filter::parse(kind, namespace, &request.label_selector, "")?).0);
        }
        let key = keys::object_key(kind, namespace, &request.name)?;
        Ok(vec![cache.get(kind, &key).ok_or(ApiError::NotFound { kind, key })?])
    }

    /// Asks each node for the usage of the whole machine and of the pods with the given uids.
    async fn measure(&self, uids_by_node: BTreeMap<String, Vec<String>>) -> Vec<NodeUsage> {
        let deadline = Instant::now() + TIMEOUT;
        let responses = stream::iter(uids_by_node).map(|(node, pod_uids)| async move {
            let timeout = deadline.saturating_duration_since(Instant::now());
            match self.call(&node, MeasureRequest { pod_uids }, timeout).await {
                Ok(usage) => NodeUsage { node, problem: String::new(), ..usage },
                Err(status) => NodeUsage { node, problem: status.message().to_owned(), ..NodeUsage::default() },
            }
        });
        responses.buffer_unordered(NODES_AT_ONCE).collect().await
    }
}
