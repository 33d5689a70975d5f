//! Deletes the pods that do not tolerate a `NoExecute` taint that an operator has put on their node. These deletions
//! pass webhooks, so they have a task of their own: a slow webhook must not delay the failover of a lost node.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Verdict, delete::DeleteOptions},
    request::{Operation, WriteRequest},
};
use minipod_clock::Timers;
use minipod_controllers::volumes::is_out_of_service;
use minipod_proto::{
    Kind,
    features::PERSISTENT_VOLUMES,
    node_loss,
    v1::{Node, Pod, Taint},
};

use super::contact::check_interval;

/// Pause before the next attempt for a pod whose deletion has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// About as many deletions as fit into one transaction of the store.
const CONCURRENT_EVICTIONS: usize = 128;

/// Checks the tainted nodes again and again. `grace` is how long a node may be silent.
pub async fn run(chain: Arc<WriteChain>, grace: Duration) {
    let cache = &chain.registry.cache;
    let mut failed_at: HashMap<String, Instant> = HashMap::new();
    loop {
        tokio::time::sleep(check_interval(grace)).await;
        // This regular reading also notices the clock's jumps for all other timers of the server.
        let timers = Timers::now();
        if cache.trouble().is_some() {
            continue;
        }
        failed_at.retain(|_, time| time.elapsed() < RETRY_PAUSE);
        let mut nodes = cache.troubled_nodes();
        nodes
            .retain(|node| node.object.as_node().is_some_and(|node| node_loss::evicting_taints(node).next().is_some()));
        let mut evictions = Vec::new();
        for node in &nodes {
            for pod in cache.pods_of(&node.key).into_iter().filter(|pod| !failed_at.contains_key(&pod.key)) {
                evictions.push(evict_if_due(&chain, node, pod, timers));
            }
        }
        let results: Vec<_> = stream::iter(evictions).buffer_unordered(CONCURRENT_EVICTIONS).collect().await;
        failed_at.extend(results.into_iter().filter_map(Result::err).map(|key| (key, Instant::now())));
    }
}

/// Whether the pod has tolerated the taint for as long as it wants to.
pub(super) fn is_tolerance_over(pod: &Pod, taint: &Taint, timers: Timers) -> bool {
    node_loss::tolerance(pod, taint)
        .is_some_and(|(seconds, starts)| starts.iter().all(|start| timers.has_ended(start.unix_ms(), seconds)))
}

/// Records the result as an event. The error is the pod's key.
async fn evict_if_due(
    chain: &WriteChain,
    node: &CachedObject,
    pod: Arc<CachedObject>,
    timers: Timers,
) -> Result<(), String> {
    // On the node of an earlier release, the taint may be from a time when it gave up no pods.
    let is_off = |node: &Node| {
        is_out_of_service(node) && node.status().declared_features.iter().any(|it| it == PERSISTENT_VOLUMES)
    };
    // No agent will report the end of this pod. A movable pod leaves when its lease has ended.
    if pod.outline.is_terminating
        && node.object.as_node().is_some_and(is_off)
        && !pod.object.as_pod().is_some_and(node_loss::is_movable)
    {
        let same_node = Guard::new(keys::object(Kind::Node, &node.key), node.revision);
        return chain.registry.give_up_pod(&pod, &[same_node]).await.map(drop).map_err(|_| pod.key.clone());
    }
    let active = pod.object.as_pod().filter(|pod| !pod.is_terminal() && !pod.is_terminating());
    let mut taints = node.object.as_node().into_iter().flat_map(node_loss::evicting_taints);
    let Some(taint) = active.and_then(move |pod| taints.find(|taint| is_tolerance_over(pod, taint, timers))) else {
        return Ok(());
    };
    let message = format!("the taint {}:NoExecute of node {} ends the pod", taint.key, node.key);
    let deleted = async {
        let request = WriteRequest::by_controller(Operation::Delete, Kind::Pod);
        chain.admit_deletion(&request, &pod.key, &DeleteOptions::default()).await?;
        let same_taints = Guard::new(keys::object(Kind::Node, &node.key), node.revision);
        chain.registry.end_tainted(&pod, &message, same_taints).await
    };
    match deleted.await {
        Ok(Verdict::Keep) | Err(ApiError::NotFound { .. }) => {}
        Ok(_) => chain.recorder.of_pod(pod.object.meta(), ("Normal", "TaintManagerEviction", message)),
        Err(error) => {
            let message = format!("{message}, but its deletion has failed: {error}");
            chain.recorder.of_pod(pod.object.meta(), ("Warning", "FailedEviction", message));
            return Err(pod.key.clone());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Time, Toleration};

    use super::*;

    #[test]
    fn a_toleration_lasts_its_seconds_whatever_the_clock_has_shown() {
        let at = |seconds| Time::from_unix(seconds, 0);
        // The clock has jumped to second 100,000.
        for (scheduled_s, tainted_s, end_s) in
            [(0, 100_010, 100_070), (900_000, 100_010, 100_070), (0, 900_000, 100_060), (0, 10, 100_060)]
        {
            let mut pod = Pod::default();
            let minute = Toleration { operator: "Exists".into(), toleration_seconds: Some(60), ..Default::default() };
            pod.spec_mut().tolerations.push(minute);
            pod.status_mut().set_condition("PodScheduled", "True", "", "", at(scheduled_s));
            let taint = Taint { effect: "NoExecute".into(), time_added: Some(at(tainted_s)), ..Taint::default() };
            let timers = |now_s: i64| Timers { now_ms: now_s * 1_000, steady_since_ms: 100_000_000 };
            let found = [end_s - 1, end_s].map(|now_s| is_tolerance_over(&pod, &taint, timers(now_s)));
            assert_eq!(found, [false, true], "scheduled at {scheduled_s}, tainted at {tainted_s}");
        }
    }
}
