//! The service Usage: asks the nodes for their current CPU and memory usage, for `minictl top`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::{Filter, entry::Entry};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{MeasureRequest, NodeUsage, UsageReport, UsageRequest, open_stream, tunnel_frame::Frame, usage_server::Usage},
};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

/// Time limit for the answers of all nodes. It is shorter than the time limit of clients.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of nodes that measure at the same time. With this number, 5,000 nodes fit into the time limit.
const NODES_AT_ONCE: usize = 512;

/// The service Usage.
pub struct UsageApi {
    registry: Arc<Registry>,
    tunnels: Arc<Tunnels>,
}

impl UsageApi {
    /// Makes the service. Its requests reach the agents through `tunnels`.
    pub fn new(registry: Arc<Registry>, tunnels: Arc<Tunnels>) -> UsageApi {
        UsageApi { registry, tunnels }
    }

    /// The nodes or pods that a request is about.
    async fn selected(&self, kind: Kind, request: &UsageRequest) -> Result<Vec<Arc<Entry>>, ApiError> {
        let Registry { cache, storage, .. } = &*self.registry;
        cache.reach(storage.revision().await?).await?;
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
        let answers = stream::iter(uids_by_node).map(|(node, pod_uids)| async move {
            let problem = match timeout_at(deadline, self.ask(&node, MeasureRequest { pod_uids })).await {
                Ok(Ok(usage)) => return NodeUsage { node, problem: String::new(), ..usage },
                Ok(Err(status)) if status.code() == Code::Unimplemented => "its agent is too old to measure".to_owned(),
                Ok(Err(status)) => status.message().to_owned(),
                Err(_) => format!("it did not answer within {} s", TIMEOUT.as_secs()),
            };
            NodeUsage { node, problem, ..NodeUsage::default() }
        });
        answers.buffer_unordered(NODES_AT_ONCE).collect().await
    }

    async fn ask(&self, node: &str, request: MeasureRequest) -> Result<NodeUsage, Status> {
        let mut tunnel = self.tunnels.open(node, open_stream::Request::Measure(request), "").await?;
        let mut found = None;
        while let Some(frame) = tunnel.next().await? {
            if let Frame::Usage(usage) = frame {
                found = Some(usage);
            }
        }
        found.ok_or_else(|| Status::unavailable("its stream has ended without an answer"))
    }
}

grpc_service! {
    impl Usage for UsageApi {
        fn nodes(UsageRequest) -> UsageReport;
        fn pods(UsageRequest) -> UsageReport;
    }
}

impl UsageApi {
    async fn nodes(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        let nodes = self.selected(Kind::Node, request.get_ref()).await?;
        let nodes = self.measure(nodes.iter().map(|node| (node.key.clone(), Vec::new())).collect()).await;
        Ok(Response::new(UsageReport { nodes }))
    }

    async fn pods(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        let mut uids_by_node: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for entry in self.selected(Kind::Pod, request.get_ref()).await? {
            if !entry.node().is_empty() && entry.object.as_pod().is_some_and(|pod| !pod.is_terminal()) {
                uids_by_node.entry(entry.node().to_owned()).or_default().push(entry.object.meta().uid.clone());
            }
        }
        // Hide the figures of the whole machine, because the caller may be allowed to read only pods.
        let without_machine = |usage| NodeUsage { used: None, capacity: None, ..usage };
        Ok(Response::new(UsageReport {
            nodes: self.measure(uids_by_node).await.into_iter().map(without_machine).collect(),
        }))
    }
}
