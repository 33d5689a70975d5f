//! Checks whether a workload with scale-to-zero ("sleep") could start its pods again: before it stops, and periodically
//! while it is stopped. [`wake_check`] has the rules.
//!
//! A round of checks reads only the cache. Admission results are cached, because admission may call webhooks.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream};
use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_cache::Cache;
use minipod_apiserver_runtime::{LeaderElection, TaskOutcome};
use minipod_apiserver_storage::{error::ApiError, ledger};
use minipod_component_base::lock;
use minipod_controllers::{
    ControllerTask,
    throttle::WriteThrottle,
    wake_check::{self, CheckedWorkload, WakeFinding},
    without_pinned_digests,
};
use minipod_decisions::ControllerPlan;
use minipod_proto::{Kind, Resource, templates::SLEEPING_KINDS, v1::Pod};
use prost::Message;
use tokio::sync::Notify;

use super::{Controllers, WriteChain};

/// The interval between rounds is [`INTERVAL_FACTOR`] times the duration of a round, within these limits.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_FACTOR: u32 = 200;
/// A webhook may change its response without any object changing, so its results expire after these times.
const ADMITTED_FOR: Duration = Duration::from_secs(600);
const REFUSED_FOR: Duration = Duration::from_secs(20);
/// A webhook that hangs must not hold up the other workloads for long.
const CHECKS_AT_ONCE: usize = 16;
/// The kinds that pod admission reads, besides the namespace.
const ADMISSION_KINDS: [Kind; 12] = [
    Kind::ServiceAccount,
    Kind::LimitRange,
    Kind::Sidecar,
    Kind::ClusterSidecar,
    Kind::PriorityClass,
    Kind::RuntimeClass,
    Kind::MutatingWebhookConfiguration,
    Kind::ValidatingWebhookConfiguration,
    Kind::MutatingAdmissionPolicy,
    Kind::MutatingAdmissionPolicyBinding,
    Kind::ValidatingAdmissionPolicy,
    Kind::ValidatingAdmissionPolicyBinding,
];

type Key = (Kind, String);

/// The workloads that are checked periodically.
#[derive(Default)]
pub(super) struct WakeChecks {
    watched: Mutex<BTreeMap<Key, LastCheck>>,
    added: Notify,
}

#[derive(Default)]
enum LastCheck {
    #[default]
    Nothing,
    /// The last round has agreed with the workload's status.
    Agreed(AdmissionResult),
    /// The last round disagreed. The status is written only if the next one does too, so that a blip raises no alert.
    Disagreed,
}

struct AdmissionResult {
    /// Encoded, because a decoded pod takes ten times the memory.
    pods: Result<Vec<Vec<u8>>, WakeFinding>,
    /// The workload's generation, and the [`digest_of_rules`].
    inputs: (i64, u64),
    expires: Instant,
}

impl Controllers {
    /// Call this before each reconcile pass. If it returns an outcome, the task must return that outcome.
    pub(super) async fn check_before_stop(&self, task: &ControllerTask) -> Option<TaskOutcome> {
        let ControllerTask::Control(kind, key) = task else { return None };
        let key = SLEEPING_KINDS.contains(kind).then(|| (*kind, key.clone()))?;
        let Some(subject) = self.subject(&key) else {
            lock(&self.wake_checks.watched).remove(&key);
            return None;
        };

        lock(&self.wake_checks.watched).entry(key).or_default();
        self.wake_checks.added.notify_one();
        if !subject.is_about_to_stop() {
            return None;
        }

        // Boxed, so that other tasks keep no memory for these rare steps.
        let plan = self.plan_check(&subject, &Box::pin(self.admit_next_pods(&subject, (0, 0))).await?);
        if plan.writes.is_empty() {
            return None;
        }
        Some(Box::pin(self.perform_as_leader(task, plan, &mut WriteThrottle::default())).await)
    }

    /// Runs the rounds. It has no timer while no workload is stopped.
    pub(super) async fn check_stopped(&self) {
        let mut delay = MIN_INTERVAL;
        loop {
            if lock(&self.wake_checks.watched).is_empty() {
                self.wake_checks.added.notified().await;
            }

            tokio::time::sleep(delay).await;
            if !self.leader.may_lead() {
                continue;
            }

            let began = Instant::now();
            let keys: Vec<Key> = lock(&self.wake_checks.watched).keys().cloned().collect();
            let mut digests: HashMap<String, u64> = HashMap::new();
            let check = |key: Key| {
                let namespace = key.1.split('/').next().unwrap_or_default().to_owned();
                let rules = *digests.entry(namespace).or_insert_with_key(|name| digest_of_rules(self.cache(), name));
                self.check_in_round(key, rules)
            };
            stream::iter(keys).for_each_concurrent(CHECKS_AT_ONCE, check).await;
            delay = (began.elapsed() * INTERVAL_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    async fn check_in_round(&self, key: Key, rules: u64) {
        // Yield, because wake-up triggers are handled in the same tokio task.
        tokio::task::yield_now().await;
        let Some(subject) = self.subject(&key) else { return };
        let inputs = (subject.object().meta().generation, rules);
        let memory = lock(&self.wake_checks.watched).get_mut(&key).map(std::mem::take).unwrap_or_default();
        let has_disagreed = matches!(memory, LastCheck::Disagreed);
        let admitted = match memory {
            LastCheck::Agreed(known) if known.inputs == inputs && Instant::now() < known.expires => Some(known),
            _ => Box::pin(self.admit_next_pods(&subject, inputs)).await,
        };
        let Some(admitted) = admitted else { return };
        let plan = self.plan_check(&subject, &admitted);
        let mut agrees = plan.writes.is_empty();

        if !agrees && has_disagreed {
            // An idle cluster has no leader. There is no need to replan after a takeover, because the write is
            // conditional on the revision.
            self.leader.confirm().await;
            let task = ControllerTask::Control(key.0, key.1.clone());
            let outcome = Box::pin(self.perform_as_leader(&task, plan, &mut WriteThrottle::default())).await;
            agrees = matches!(outcome, TaskOutcome::Done { .. });
        }

        if let Some(memory) = lock(&self.wake_checks.watched).get_mut(&key) {
            *memory = if agrees { LastCheck::Agreed(admitted) } else { LastCheck::Disagreed };
        }
    }

    /// `None` if the result cannot be determined right now.
    async fn admit_next_pods(&self, subject: &CheckedWorkload, inputs: (i64, u64)) -> Option<AdmissionResult> {
        let next = subject.next_pods(&self.context(None));
        let mut pods = Vec::new();
        for pod in next {
            match dry_run(&self.chain, pod).await? {
                Ok(admitted) => pods.push(admitted.encode_to_vec()),
                Err(refusal) => {
                    let pods = Err(wake_check::refused(&refusal.to_string()));
                    return Some(AdmissionResult { pods, inputs, expires: Instant::now() + REFUSED_FOR });
                }
            }
        }

        (!pods.is_empty()).then(|| AdmissionResult { pods: Ok(pods), inputs, expires: Instant::now() + ADMITTED_FOR })
    }

    fn plan_check(&self, subject: &CheckedWorkload, admitted: &AdmissionResult) -> ControllerPlan {
        let finding = match &admitted.pods {
            Ok(encoded) => {
                let pods: Vec<Pod> = encoded.iter().filter_map(|bytes| Pod::decode(bytes.as_slice()).ok()).collect();
                subject.find(&pods, self.cache(), &|node, pod, leaving| has_room(self.cache(), node, pod, leaving))
            }
            Err(refusal) => Some(refusal.clone()),
        };
        subject.plan(finding, self.chain.registry.now())
    }

    fn subject(&self, (kind, key): &Key) -> Option<CheckedWorkload> {
        CheckedWorkload::of(ClusterView::get(self.cache(), *kind, key)?)
    }
}

/// Runs a pod through admission, except for the quotas. `None` if the result cannot be determined right now.
pub(super) async fn dry_run(chain: &WriteChain, pod: Pod) -> Option<Result<Pod, ApiError>> {
    let by_tag = without_pinned_digests(&pod);
    let mut result = chain.dry_run_without_quotas(pod.into()).await;
    // The real creation makes this second attempt too.
    if matches!(result, Err(ApiError::Denied(_)))
        && let Some(by_tag) = by_tag
    {
        result = chain.dry_run_without_quotas(by_tag.into()).await;
    }

    match result {
        Ok(admitted) => Pod::try_from(admitted).ok().map(Ok),
        Err(ApiError::Store(_) | ApiError::Unavailable(_) | ApiError::NamespaceTerminating { .. }) => None,
        Err(refusal) => Some(Err(refusal)),
    }
}

/// A digest that changes whenever an object read by pod admission in this namespace changes.
fn digest_of_rules(view: &dyn ClusterView, namespace: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let rules =
        ADMISSION_KINDS.into_iter().flat_map(|kind| view.list(kind, if kind.namespaced() { namespace } else { "" }));
    for object in rules.chain(view.get(Kind::Namespace, namespace)) {
        object.meta().resource_version.hash(&mut hasher);
    }
    hasher.finish()
}

/// Whether the pod fits in the node's ledger (its record of allocated resources). Capacity used by terminating pods, or
/// by pods that this one would preempt, counts as free.
pub(super) fn has_room(cache: &Cache, node: &str, pod: &Pod, leaving: &[SharedObject]) -> bool {
    let stored = cache.ledgers(std::iter::once(node)).pop().flatten();
    let (Some((stored, _)), Ok(charge)) = (stored, ledger::charge(pod)) else { return true };
    let fits =
        |node_ledger: &ledger::Ledger| !matches!(node_ledger.admits(&charge), Err(ledger::NodeFitError::NoFit(_)));
    if fits(&stored) {
        return true;
    }

    let preempts = pod.node_name().is_none() && pod.spec().preemption_policy != "Never";
    let gives_way = |other: &&Pod| {
        other.is_terminating()
            || (preempts && other.spec().priority.unwrap_or(0) < pod.spec().priority.unwrap_or(0))
            || leaving.iter().any(|gone| gone.meta().uid == other.uid())
    };

    let mut node_ledger = Arc::unwrap_or_clone(stored);
    for other in cache.pods_of(node).iter().filter_map(|entry| entry.object.as_pod()).filter(gives_way) {
        if let Ok(Some((_, freed))) = ledger::charged(other) {
            node_ledger.release(&freed);
        }
    }

    fits(&node_ledger)
}
