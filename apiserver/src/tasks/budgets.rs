//! Keeps the status of PodDisruptionBudgets up to date. Users read it, and schedulers use it to choose the pods that
//! they preempt.
//!
//! Every API server does this, and writes a status only if it differs, so a second server finds nothing to do.
//! Evictions do not depend on the status, because they count the pods themselves ([`Registry::evict`]).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    disruption::{Scope, Standing},
    v1::PodDisruptionBudget,
};

/// Pod changes within this window are batched into one recount.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Writes the status of budgets.
pub(crate) struct BudgetController {
    pub registry: Arc<Registry>,
    /// The parsed selector of each budget, by the budget's key.
    pub scopes: Mutex<BTreeMap<String, Scope>>,
}

impl Controller for BudgetController {
    /// The key of a budget.
    type Key = String;

    const NAME: &'static str = "budgets";
    const WARNING: Option<&'static str> = Some("the status of a disruption budget is not up to date");

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::PodDisruptionBudget | Kind::Pod) || kind.has_scale()
    }

    fn after_relist(&self, listed: &mut Vec<Arc<CachedObject>>, _: &mut TaskQueue<String>) {
        lock(&self.scopes).clear();
        listed.retain(|entry| entry.object.stored_kind() == Kind::PodDisruptionBudget);
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<String>) {
        let mut scopes = lock(&self.scopes);
        if change.kind == Kind::PodDisruptionBudget {
            let key = &change.last.key;
            match change.after.and_then(|entry| Scope::of(entry.object.as_budget()?).ok()) {
                Some(scope) => scopes.insert(key.clone(), scope),
                None => scopes.remove(key),
            };
            return queue.push_after(key.clone(), DEBOUNCE);
        }

        // A budget may count the replicas of a workload, but not the workload's status.
        let generations = [change.before, change.after].map(|state| state.map(|entry| entry.summary.generation));
        if scopes.is_empty() || (change.kind != Kind::Pod && generations[0] == generations[1]) {
            return;
        }

        let prefix = format!("{}/", change.last.namespace());
        let mut budgets = scopes.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)).peekable();
        if budgets.peek().is_none() {
            return;
        }

        let labels: Vec<_> = change.before.into_iter().chain(change.after).map(|entry| entry.object.labels()).collect();
        for (key, scope) in budgets {
            let selects = scope.selector().is_some_and(|selector| labels.iter().any(|labels| selector.matches(labels)));
            if selects || change.kind != Kind::Pod {
                queue.push_after(key.clone(), DEBOUNCE);
            }
        }
    }

    async fn reconcile(&self, key: &String, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        if let Some(entry) = self.registry.cache.get(Kind::PodDisruptionBudget, key) {
            update_status(&self.registry, &entry).await?;
        }
        Ok(TaskOutcome::DONE)
    }
}

/// Counts the pods of a budget, and writes the status if it has changed.
async fn update_status(registry: &Registry, entry: &CachedObject) -> Result<(), ApiError> {
    let Some(budget) = entry.object.as_budget() else { return Ok(()) };
    let counts = present_counts(&registry.cache, entry, budget);
    if stored_counts(budget) == Some(counts) {
        return Ok(());
    }

    let now = registry.now();
    let written = registry.modify_without_admission(Kind::PodDisruptionBudget, &entry.key, |object| {
        let Some(budget) = object.as_budget() else { return Ok(UpdateDecision::Keep) };
        // Every attempt counts again, because an eviction that caused the retry has changed the pods too.
        let counts = present_counts(&registry.cache, entry, budget);
        if stored_counts(budget) == Some(counts) {
            return Ok(UpdateDecision::Keep);
        }
        let mut budget = budget.clone();
        budget.status = Some(counts.status(&budget, now));
        Ok(UpdateDecision::put(budget))
    });
    ignore_not_found(written.await)
}

/// The counts of a budget, according to the pods in the cache. A budget that no longer exists counts no pods.
fn present_counts(cache: &Cache, entry: &CachedObject, budget: &PodDisruptionBudget) -> Standing {
    Standing::of(budget.spec(), cache.counted(entry).unwrap_or_default())
}

/// The counts in the status, if the status belongs to the current spec.
fn stored_counts(budget: &PodDisruptionBudget) -> Option<Standing> {
    let status = budget.status.as_ref()?;
    let current = budget.metadata.as_ref().is_some_and(|meta| meta.generation == status.observed_generation);
    current.then_some(Standing {
        expected: status.expected_pods,
        healthy: status.current_healthy,
        desired: status.desired_healthy,
        allowed: status.disruptions_allowed,
    })
}
