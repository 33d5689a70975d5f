//! Sends the [node queries](minipod_decisions::node_queries) of the controllers' plans to the node agents, and
//! answers those that concern the API server itself.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt;
use minipod_api_types::ClusterView;
use minipod_apiserver_gateway::sample_requests;
use minipod_apiserver_nodes::{confirmation, gateway::GatewayTables, image_queries};
use minipod_apiserver_tunnels::Tunnels;
use minipod_controllers::{ControllerTask, NextPod};
use minipod_decisions::node_queries::{
    AdmittedPod, NodeQuery, NodeQueryError, NodeQueryErrorKind, NodeQueryResult, NodeRequest, NodeResponse,
};
use minipod_proto::Kind;

use super::{
    Controllers, WriteChain, until_cached,
    wake_checks::{dry_run, has_room},
};

impl Controllers {
    /// Starts the new queries of a task's plan, and cancels those that it no longer has.
    pub(super) fn query_nodes(&self, task: &ControllerTask, queries: BTreeSet<NodeQuery>) {
        self.queries.update(task, queries, |query| {
            send(Arc::clone(&self.chain), Arc::clone(&self.tunnels), self.gateway.clone(), query).boxed()
        });
    }
}

async fn send(
    chain: Arc<WriteChain>,
    tunnels: Arc<Tunnels>,
    gateway: GatewayTables,
    query: NodeQuery,
) -> NodeQueryResult {
    let NodeQuery { node, mut request, .. } = query;
    let registry = &chain.registry;

    loop {
        return match request {
            NodeRequest::Delayed(delay_s, delayed) => {
                tokio::time::sleep(Duration::from_secs(delay_s.into())).await;
                request = *delayed;
                continue;
            }
            NodeRequest::ResolveImage(image) => image_queries::resolve(registry, &tunnels, &node, &image).await,
            NodeRequest::ProvideImage(image, pin) => {
                image_queries::provide(registry, &tunnels, &node, &image, pin.as_ref()).await
            }
            NodeRequest::ConfirmPods(uids) => {
                let confirmed = confirmation::confirm_pods(&tunnels, &node, &uids).await?;
                // The statuses are stored, but plans read the cache.
                until_cached(registry).await;
                Ok(confirmed)
            }
            NodeRequest::AdmitPod(set) => admit_pod(&chain, &set).await,
            NodeRequest::SampleRequests { services, since_ms } => {
                let sampled = sample_requests(&gateway, &*registry.cache, &tunnels, &services, since_ms).await;
                Ok(NodeResponse::Requests(Arc::new(sampled)))
            }
        };
    }
}

async fn admit_pod(chain: &WriteChain, set: &str) -> NodeQueryResult {
    let cache: &minipod_apiserver_cache::Cache = &chain.registry.cache;
    let unavailable = || NodeQueryError {
        kind: NodeQueryErrorKind::Unavailable,
        message: format!("admission cannot check the pod of replica set {set} now"),
    };

    let NextPod { pod, leaving } = NextPod::of(set, cache).ok_or_else(unavailable)?;
    let admitted = dry_run(chain, pod).await.ok_or_else(unavailable)?;
    let pod = admitted
        .map_err(|refusal| NodeQueryError { kind: NodeQueryErrorKind::AccessDenied, message: refusal.to_string() })?;

    let nodes = ClusterView::list(cache, Kind::Node, "");
    let full_nodes =
        nodes.iter().map(|node| node.key()).filter(|node| !has_room(cache, node, &pod, &leaving)).collect();
    Ok(NodeResponse::Admitted(Box::new(AdmittedPod { pod, full_nodes })))
}
