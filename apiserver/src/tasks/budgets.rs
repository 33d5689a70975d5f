//! Keeps the status of disruption budgets up to date. Users read it, and schedulers use it to choose the pods that they
//! preempt.
//!
//! Every API server does this, and writes a status only if it differs, so a second server finds nothing to do.
//! Evictions do not depend on the status, because they count the pods themselves ([`Registry::evict`]).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use minipod_apiserver_cache::{Cache, Delivery, Filter, Subscription, entry::Entry};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Registry, Verdict};
use minipod_proto::{Kind, disruption::Standing, v1::PodDisruptionBudget};

/// Changes of pods within this time cause only one recount.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Pause before a status that could not be written is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the status of all budgets up to date.
pub async fn run(registry: Arc<Registry>) {
    loop {
        // As long as no budget exists, this task does not watch the pods.
        let Some(mut budgets) = subscribe(&registry.cache, Kind::PodDisruptionBudget) else { continue };
        while all_budgets(&registry.cache).is_empty() {
            if budgets.next().await.is_err() {
                break;
            }
        }
        let Some(mut pods) = subscribe(&registry.cache, Kind::Pod) else { continue };
        let mut namespaces: BTreeSet<String> = BTreeSet::new();
        let mut count_all = true;
        loop {
            let present = all_budgets(&registry.cache);
            if present.is_empty() {
                break;
            }
            let mut failed: BTreeSet<String> = BTreeSet::new();
            for entry in present.iter().filter(|entry| count_all || namespaces.contains(&entry.object.meta().namespace))
            {
                if let Err(error) = update_status(&registry, entry).await {
                    tracing::warn!(budget = entry.key, %error, "the status of a disruption budget is not up to date");
                    failed.insert(entry.object.meta().namespace.clone());
                }
            }
            namespaces = failed;
            // All arms are cancel safe. If a watch is cut, the outer loop opens new ones and counts all budgets again.
            let deliveries = tokio::select! {
                deliveries = pods.next() => deliveries.map(|deliveries| (deliveries, false)),
                deliveries = budgets.next() => deliveries.map(|deliveries| (deliveries, true)),
                () = tokio::time::sleep(RETRY_PAUSE), if !namespaces.is_empty() => Ok((Vec::new(), false)),
            };
            let Ok((first, of_budgets)) = deliveries else { break };
            count_all = of_budgets;
            add_namespaces(&mut namespaces, &first);
            let settled = tokio::time::sleep(DEBOUNCE);
            tokio::pin!(settled);
            loop {
                // Both arms are cancel safe. The sleep is created outside the loop, so its deadline does not move.
                let deliveries = tokio::select! {
                    deliveries = pods.next() => deliveries,
                    () = &mut settled => break,
                };
                match deliveries {
                    Ok(deliveries) => add_namespaces(&mut namespaces, &deliveries),
                    Err(_) => break,
                }
            }
        }
    }
}

fn subscribe(cache: &Arc<Cache>, kind: Kind) -> Option<Subscription> {
    cache.subscribe(kind, Filter::everything(kind).ok()?, 0).ok()
}

fn all_budgets(cache: &Cache) -> Vec<Arc<Entry>> {
    let filter = Filter::everything(Kind::PodDisruptionBudget);
    filter.map(|filter| cache.list(Kind::PodDisruptionBudget, &filter).0).unwrap_or_default()
}

fn add_namespaces(namespaces: &mut BTreeSet<String>, deliveries: &[Delivery]) {
    for entry in deliveries.iter().filter_map(|delivery| delivery.entry.as_ref()) {
        let namespace = &entry.object.meta().namespace;
        if !namespaces.contains(namespace) {
            namespaces.insert(namespace.clone());
        }
    }
}

/// Counts the pods of a budget, and writes the status if it has changed.
async fn update_status(registry: &Registry, entry: &Entry) -> Result<(), ApiError> {
    let Some(budget) = entry.object.as_budget() else { return Ok(()) };
    let counts = present_counts(&registry.cache, entry, budget);
    if stored_counts(budget) == Some(counts) {
        return Ok(());
    }
    let now = registry.now();
    let written = registry
        .modify(Kind::PodDisruptionBudget, &entry.key, |object| {
            let Some(budget) = object.as_budget() else { return Ok(Verdict::Keep) };
            // Every attempt counts again, because an eviction that caused the retry has changed the pods too.
            let counts = present_counts(&registry.cache, entry, budget);
            if stored_counts(budget) == Some(counts) {
                return Ok(Verdict::Keep);
            }
            let mut budget = budget.clone();
            budget.status = Some(counts.status(&budget, now));
            Ok(Verdict::put(budget))
        })
        .await;
    match written {
        Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The counts of a budget, according to the pods in the cache. A budget that no longer exists counts no pods.
fn present_counts(cache: &Cache, entry: &Entry, budget: &PodDisruptionBudget) -> Standing {
    Standing::of(budget.spec(), cache.counted(entry).unwrap_or_default())
}

/// The counts in the status, if the status belongs to the present spec.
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
