//! Deletes the pods that do not tolerate a `NoExecute` taint that an operator has put on their node. These deletions go
//! through admission webhooks, so they have a task of their own: a slow webhook must not delay the failover of a lost
//! node.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{UpdateDecision, delete},
    request::{Operation, WriteRequest},
};
use minipod_clock::Timers;
use minipod_decisions::volumes::is_out_of_service;
use minipod_proto::{
    Kind, node_loss,
    v1::{Node, Pod, Taint},
};

use crate::controller_manager::TASKS_AT_ONCE;

/// The wall clock may jump while a pod's toleration is counting down, so its task rechecks after at most this time.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// The polling interval while the cache is out of sync. Recovery changes no object, so it triggers no task.
const STALE_CACHE_DELAY: Duration = Duration::from_secs(1);
/// The delay after a failed deletion. It is long, because each attempt calls the webhooks and records an event.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Reconciles each pod on a tainted node. The node itself stays queued as a waiting task, which keeps the controller
/// watching pods.
pub(crate) struct TaintController {
    pub chain: Arc<WriteChain>,
}

impl Controller for TaintController {
    type Key = (Kind, String);

    const NAME: &'static str = "taints";

    fn watches(kind: Kind) -> bool {
        kind == Kind::Node
    }

    fn watches_while_busy(kind: Kind) -> bool {
        kind == Kind::Pod
    }

    fn max_running(&self) -> usize {
        TASKS_AT_ONCE
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Self::Key>) {
        let changed = change.last;
        if change.kind == Kind::Pod {
            if queue.has(&(Kind::Node, changed.node().to_owned())) {
                queue.push((Kind::Pod, changed.key.clone()));
            }
        } else if change.before.into_iter().chain(change.after).any(|node| has_evicting_taint(node)) {
            // The node's task comes first, so that the controller misses no pod that is bound meanwhile.
            queue.push((Kind::Node, changed.key.clone()));
            let pods = self.chain.registry.cache.pods_of(&changed.key);
            queue.extend(pods.iter().map(|pod| (Kind::Pod, pod.key.clone())));
        }
    }

    async fn reconcile(&self, (kind, key): &Self::Key, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let cache = &self.chain.registry.cache;
        let Some(subject) = cache.get(*kind, key) else { return Ok(TaskOutcome::DONE) };
        if *kind == Kind::Node {
            return Ok(if has_evicting_taint(&subject) { TaskOutcome::Waiting } else { TaskOutcome::DONE });
        }

        match (cache.get(Kind::Node, subject.node()).filter(|node| has_evicting_taint(node)), cache.unhealthy_reason())
        {
            (None, _) => Ok(TaskOutcome::DONE),
            (Some(_), Some(_)) => Ok(TaskOutcome::again_after(STALE_CACHE_DELAY)),
            (Some(node), None) => evict_if_due(&self.chain, &node, &subject).await,
        }
    }
}

fn has_evicting_taint(entry: &CachedObject) -> bool {
    entry.summary.is_evicting_node
        && entry.object.as_node().is_some_and(|node| node_loss::evicting_taints(node).next().is_some())
}

/// How much longer the pod tolerates the taint; `None`: forever.
pub(super) fn tolerance_left(pod: &Pod, taint: &Taint, timers: Timers) -> Option<Duration> {
    let (seconds, starts) = node_loss::tolerance(pod, taint)?;
    let end_ms = starts.iter().map(|start| timers.end_ms(start.unix_ms(), seconds)).max()?;
    Some(Duration::from_millis(u64::try_from(end_ms - timers.now_ms).unwrap_or(0)))
}

/// The taint that evicts an active pod first, and the time until then.
fn first_eviction<'a>(pod: &Pod, node: &'a Node, timers: Timers) -> Option<(&'a Taint, Duration)> {
    let ends = node_loss::evicting_taints(node).filter_map(|taint| Some((taint, tolerance_left(pod, taint, timers)?)));
    ends.min_by_key(|(_, left)| *left).filter(|_| !pod.is_terminal() && !pod.is_terminating())
}

/// Whether no agent will report a deleted pod's termination. A movable pod (one with failover enabled) is handled when
/// its node's lease expires.
fn is_stranded(pod: &Pod, node: &Node) -> bool {
    pod.is_terminating() && is_out_of_service(node) && !node_loss::is_movable(pod)
}

async fn evict_if_due(
    chain: &WriteChain,
    node_entry: &CachedObject,
    pod_entry: &Arc<CachedObject>,
) -> Result<TaskOutcome, ApiError> {
    let registry = &chain.registry;
    let Some((node, pod)) = node_entry.object.as_node().zip(pod_entry.object.as_pod()) else {
        return Ok(TaskOutcome::DONE);
    };

    let same_node = Guard::new(keys::object(Kind::Node, &node_entry.key), node_entry.revision);
    // A finalizer may keep a pod that was already force-deleted.
    let written = if is_stranded(pod, node)
        && !matches!(delete::force_remove(&pod_entry.object, None, registry.now()), UpdateDecision::Keep)
    {
        registry.force_remove_pod(pod_entry, &[same_node]).await?
    } else {
        match first_eviction(pod, node, Timers::now()) {
            None => return Ok(TaskOutcome::DONE),
            Some((_, left)) if !left.is_zero() => return Ok(TaskOutcome::again_after(left.min(LONGEST_WAIT))),
            Some((taint, _)) => match evict(chain, pod_entry, taint, same_node).await {
                Ok(written) => written,
                Err(_) => return Ok(TaskOutcome::again_after(RETRY_DELAY)),
            },
        }
    };
    match written {
        // The transaction has failed, because the cache was behind.
        UpdateDecision::Keep => registry.catch_up().await.map(|()| TaskOutcome::Outdated),
        _ => Ok(TaskOutcome::DONE),
    }
}

/// Deletes a pod, and records the result as an event.
async fn evict(
    chain: &WriteChain,
    pod: &Arc<CachedObject>,
    taint: &Taint,
    node: Guard,
) -> Result<UpdateDecision, ApiError> {
    let message = format!("the taint {}:NoExecute of node {} ends the pod", taint.key, pod.node());
    let deleted = async {
        let request = WriteRequest::by_controller(Operation::Delete, Kind::Pod);
        chain.admit_deletion(&request, &pod.key, &delete::DeleteOptions::default()).await?;
        chain.registry.delete_tainted(pod, &message, node).await
    };
    let deleted = deleted.await;

    match &deleted {
        Ok(UpdateDecision::Keep) | Err(ApiError::NotFound { .. }) => {}
        Ok(_) => {
            let message = format!("Marking for deletion Pod {}", pod.key);
            chain.recorder.of_pod(pod.object.meta(), ("Normal", "TaintManagerEviction", message));
        }
        Err(error) => {
            let message = format!("{message}, but its deletion has failed: {error}");
            chain.recorder.of_pod(pod.object.meta(), ("Warning", "FailedEviction", message));
        }
    }

    deleted
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use minipod_apiserver_storage::KeyWrite;
    use minipod_proto::v1::{Object, Time, Toleration};
    use serde_json::{Value as Json, json};

    use super::*;
    use minipod_apiserver_test_chain::{TestChain, until};

    fn object(kind: Kind, mut json: Json) -> Object {
        json["apiVersion"] = kind.api_version().into();
        json["kind"] = kind.name().into();
        Object::from_json(kind, json).expect("an object")
    }

    /// Checks the requeue delay that a pod's task returns, without waiting for it.
    async fn expect_pause(controller: &TaintController, pod: &str, pause_s: u64) {
        let before = Instant::now();
        let delay = Duration::from_secs(pause_s);
        let outcome = controller.reconcile(&(Kind::Pod, format!("default/{pod}")), None).await;
        let Ok(TaskOutcome::Done { again_at: Some(due) }) = outcome else { panic!("{pod}: {outcome:?}") };
        assert!((before + delay..=Instant::now() + delay).contains(&due), "{pod}: {:?}", due - before);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn taint_eviction_waits_for_tolerations_refused_deletions_and_store_outages() {
        let mut test = TestChain::start().await;
        let controller = TaintController { chain: Arc::clone(&test.chain) };
        let chain = &controller.chain;
        let registry = &controller.chain.registry;
        chain.ensure_well_known_namespace("default").await.expect("a namespace");
        let webhook = json!({
            "name": "guard.example.com",
            "clientConfig": {"url": "https://guard.example.com/"},
            "rules": [{"operations": ["DELETE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Fail",
        });
        let guard = json!({"metadata": {"name": "guard"}, "webhooks": [webhook]});
        chain.create_if_missing(object(Kind::ValidatingWebhookConfiguration, guard)).await.expect("a webhook");

        let taint = json!({"key": "a", "effect": "NoExecute", "timeAdded": registry.now().plus_seconds(-1)});
        let mut objects = vec![(Kind::Node, json!({"metadata": {"name": "n1"}, "spec": {"taints": [taint]}}))];
        for (name, seconds) in [("due", 0), ("patient", 3_600)] {
            let toleration = json!({"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
            let spec = json!({"nodeName": "n1", "tolerations": [toleration]});
            objects.push((Kind::Pod, json!({"metadata": {"namespace": "default", "name": name}, "spec": spec})));
        }
        for (kind, json) in objects {
            let stored = object(kind, json);
            let write = KeyWrite::Put(keys::object(kind, &stored.key()), stored.encode_inner());
            registry.storage.txn(Vec::new(), vec![write]).await.expect("the datastore answers");
        }
        registry.catch_up().await.expect("the datastore answers");

        expect_pause(&controller, "patient", 60).await;
        expect_pause(&controller, "due", 10).await;
        let event = test.events.receiver.try_recv().expect("an event").report;
        assert!(event.reason == "FailedEviction" && event.message.contains("guard.example.com"), "{event:?}");

        test.store.shutdown().await;
        until(|| registry.cache.unhealthy_reason().is_some()).await;
        expect_pause(&controller, "due", 1).await;
        assert!(test.events.receiver.try_recv().is_err(), "no deletion is tried without the datastore");
    }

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
            let found = [end_s - 1, end_s].map(|now_s| tolerance_left(&pod, &taint, timers(now_s)));
            assert_eq!(
                found,
                [1, 0].map(|left_s| Some(Duration::from_secs(left_s))),
                "scheduled at {scheduled_s}, tainted at {tainted_s}"
            );
        }
    }
}
