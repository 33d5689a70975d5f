//! Sends the [node queries](minipod_decisions::node_queries) of the controllers' plans to the node agents.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::FutureExt;
use minipod_apiserver_nodes::{confirmation, image_queries};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_controllers::ControllerTask;
use minipod_decisions::node_queries::{NodeQuery, NodeQueryResult, NodeRequest};

use super::{Controllers, until_cached};

impl Controllers {
    /// Starts the new queries of a task's plan, and cancels those that it no longer has.
    pub(super) fn query_nodes(&self, task: &ControllerTask, queries: BTreeSet<NodeQuery>) {
        self.queries.update(task, queries, |query| {
            send(Arc::clone(&self.chain.registry), Arc::clone(&self.usage.tunnels), query).boxed()
        });
    }
}

async fn send(registry: Arc<Registry>, tunnels: Arc<Tunnels>, query: NodeQuery) -> NodeQueryResult {
    let node = &query.node;

    match &query.request {
        NodeRequest::ResolveImage(image) => image_queries::resolve(&registry, &tunnels, node, image).await,
        NodeRequest::ProvideImage(image, pin) => {
            image_queries::provide(&registry, &tunnels, node, image, pin.as_ref()).await
        }
        NodeRequest::ConfirmPods(uids) => {
            let confirmed = confirmation::confirm_pods(&registry, &tunnels, node, uids).await?;
            // The statuses are stored, but plans read the cache.
            until_cached(&registry).await;
            Ok(confirmed)
        }
    }
}
