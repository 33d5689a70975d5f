//! Deletes the pods that do not tolerate a `NoExecute` taint that an operator has put on their node. These deletions
//! pass webhooks, so they have a task of their own: a slow webhook must not delay the failover of a lost node.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use minipod_apiserver_cache::entry::Entry;
use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Verdict, delete::DeleteOptions},
    request::{Operation, WriteRequest},
};
use minipod_proto::{Kind, node_loss};

use super::contact::check_interval;

/// Checks the tainted nodes again and again. `grace` is how long a node may be silent.
pub async fn run(chain: Arc<WriteChain>, grace: Duration) {
    let cache = &chain.registry.cache;
    loop {
        tokio::time::sleep(check_interval(grace)).await;
        if cache.trouble().is_some() {
            continue;
        }
        for node in cache.troubled_nodes() {
            if node.object.as_node().is_some_and(|node| node_loss::evicting_taints(node).next().is_some()) {
                join_all(cache.pods_of(&node.key).into_iter().map(|pod| evict_if_due(&chain, &node, pod))).await;
            }
        }
    }
}

async fn evict_if_due(chain: &WriteChain, node: &Entry, pod: Arc<Entry>) {
    let eviction =
        pod.object.as_pod().zip(node.object.as_node()).and_then(|(pod, node)| node_loss::eviction(pod, node));
    let Some((taint, _)) = eviction.filter(|(_, due)| due.unix_ms() <= chain.registry.now().unix_ms()) else { return };
    let message = format!("the taint {}:NoExecute of node {} ends the pod", taint.key, node.key);
    let deleted = async {
        let request = WriteRequest::by_controller(Operation::Delete, Kind::Pod);
        chain.admit_deletion(&request, &pod.key, &DeleteOptions::default()).await?;
        let same_taints = Guard::new(keys::object(Kind::Node, &node.key), node.revision);
        chain.registry.end_tainted(&pod, &message, same_taints).await
    };
    let event = match deleted.await {
        Ok(Verdict::Keep) | Err(ApiError::NotFound { .. }) => return,
        Ok(_) => ("Normal", "TaintManagerEviction", message),
        Err(error) => ("Warning", "FailedEviction", format!("{message}, but its deletion has failed: {error}")),
    };
    chain.recorder.of_pod(pod.object.meta(), event);
}
