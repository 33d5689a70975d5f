//! Evicts pods: deletes them if their disruption budgets allow it. Also preempts pods for schedulers, without regard to
//! budgets.
//!
//! A budget (PodDisruptionBudget) allows a number of evictions at a time. An eviction sets the pod's
//! `deletionTimestamp` and updates the budget's status in one transaction, which fails if the pod or the budget has
//! changed since it was read. So two concurrent evictions never exceed the budget, even at different API servers: the
//! second transaction fails, and its next attempt sees that one more pod is terminating. The rollout of an injected
//! sidecar consumes a budget in the same way.

use std::time::Duration;

use minipod_apiserver_cache::BudgetWithCounts;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, error::ApiError, keys};
use minipod_component_base::backoff::Backoff;
use minipod_proto::{
    Kind, Resource,
    disruption::{self, Scope, Standing, Verdict as BudgetVerdict},
    v1::{DeleteResponse, EvictRequest, Object, Pod, Time, preempt_request::Nominee},
};

use super::{MAX_WRITE_ATTEMPTS, Registry, UpdateDecision, check_preconditions, commit::set_resource_version, delete};

/// The reason of an evicted pod's `DisruptionTarget` condition.
pub(crate) const EVICTION_REASON: &str = "EvictionByEvictionAPI";
/// The message of that condition.
pub(crate) const EVICTION_MESSAGE: &str = "evicted through the API";

/// The decision on a disruption.
#[derive(Debug)]
struct Disruption {
    /// The write to the pod.
    decision: UpdateDecision,
    charge: Charge,
}

/// The part of a disruption's transaction that concerns the budgets.
#[derive(Debug, Default)]
struct Charge {
    /// Key and revision of each budget that selects the pod. The transaction fails if one of them has changed.
    budget_revisions: Vec<(String, i64)>,
    /// The budgets against which the disruption counts, in their new state.
    budget_updates: Vec<(String, Object)>,
}

impl Registry {
    /// Deletes a pod if its disruption budgets allow it now. `why` is the reason and the message of its condition.
    ///
    /// # Errors
    /// [`ApiError::Budget`] if a budget does not allow it, and the errors of a deletion.
    pub(crate) async fn evict(&self, request: EvictRequest, why: (&str, &str)) -> Result<DeleteResponse, ApiError> {
        let key = keys::object_key(Kind::Pod, &request.namespace, &request.pod)?;
        let decide = |pod: &Object, budgets: &[BudgetWithCounts]| {
            check_preconditions(pod, &request.uid, &request.resource_version)?;
            // The cache has caught up with the datastore, so a node that it does not have does not exist.
            let grace = if self.unknown_node(pod).is_some() { Some(0) } else { request.grace_period_seconds };
            decide(pod, budgets, grace, why, self.now())
        };
        self.write_with_budgets(&request.namespace, &key, request.dry_run, decide).await
    }

    /// Writes a change that may make a pod unready, if its disruption budgets allow that now. The changed pod must not
    /// count as healthy. `change` returns `None` to leave the pod alone.
    ///
    /// # Errors
    /// [`ApiError::Budget`] if a budget does not allow it, and the errors of `change` and of a write.
    pub(crate) async fn disrupt(
        &self,
        namespace: &str,
        key: &str,
        change: impl Fn(&Object) -> Result<Option<Pod>, ApiError>,
    ) -> Result<(), ApiError> {
        let decide = |old: &Object, budgets: &[BudgetWithCounts]| {
            let Some(new) = change(old)? else {
                return Ok(Disruption { decision: UpdateDecision::Keep, charge: Charge::default() });
            };
            let healthy = old.as_pod().filter(|pod| disruption::is_healthy(pod));
            let charge = healthy.map(|pod| charge(pod, budgets, self.now())).transpose()?.unwrap_or_default();
            Ok(Disruption { decision: UpdateDecision::put(new), charge })
        };
        self.write_with_budgets(namespace, key, false, decide).await.map(drop)
    }

    /// Writes or removes a pod in one transaction with its budgets. Decides again if one of them has changed.
    async fn write_with_budgets(
        &self,
        namespace: &str,
        key: &str,
        dry_run: bool,
        decide: impl Fn(&Object, &[BudgetWithCounts]) -> Result<Disruption, ApiError>,
    ) -> Result<DeleteResponse, ApiError> {
        let budget_key = |key: &str| keys::object(Kind::PodDisruptionBudget, key);
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        for attempt in 0..MAX_WRITE_ATTEMPTS {
            self.catch_up().await?;
            let (budgets, old) = self.cache.budgets_and_pod(namespace, key);
            let old = old.ok_or_else(|| ApiError::NotFound { kind: Kind::Pod, key: key.to_owned() })?;
            let Disruption { decision, charge } = decide(&old.object, &budgets)?;
            let gone = matches!(decision, UpdateDecision::Delete);
            let writes = !dry_run && !matches!(decision, UpdateDecision::Keep);
            let mut pod = if let UpdateDecision::Put(new) = decision { *new } else { Object::clone(&old.object) };
            if !writes {
                return Ok(DeleteResponse { object: Some(pod), gone });
            }

            let mut transaction =
                self.transaction(Kind::Pod, key, Some(&old), (!gone).then_some(&pod), None, None).await?;
            for (key, revision) in &charge.budget_revisions {
                transaction.part.guards.push(Guard::new(budget_key(key), *revision));
            }
            for (key, object) in &charge.budget_updates {
                transaction.part.writes.push(KeyWrite::Put(budget_key(key), object.encode_inner()));
            }
            if let CommitOutcome::Done { revision } = transaction.run(self).await? {
                set_resource_version(&mut pod, revision);
                return Ok(DeleteResponse { object: Some(pod), gone });
            }

            self.conflicts.increment();
            if attempt > 2 {
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }

        let detail = format!("it or its disruption budgets changed {MAX_WRITE_ATTEMPTS} times meanwhile");
        Err(ApiError::Stale { kind: Kind::Pod, key: key.to_owned(), detail })
    }

    /// Deletes a pod, with its own grace period, to free resources for a pod with a higher priority. `message`
    /// identifies the preempting pod. Returns `false` if the pod is gone, is already being deleted, or has a different
    /// uid.
    ///
    /// # Errors
    /// When the pod cannot be written.
    pub async fn preempt(&self, namespace: &str, pod: &str, uid: &str, message: &str) -> Result<bool, ApiError> {
        let key = keys::object_key(Kind::Pod, namespace, pod)?;
        let now = self.now();
        let mut ended = false;
        let decide = |object: &Object, lacks_node: bool| {
            ended = object.meta().uid == uid && object.meta().deletion_timestamp.is_none();
            if !ended {
                return Ok(UpdateDecision::Keep);
            }
            delete_with_reason(object, lacks_node.then_some(0), ("PreemptionByScheduler", message), now)
        };
        match self.modify_for_deletion(Kind::Pod, &key, decide).await {
            Ok(_) => Ok(ended),
            Err(ApiError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Sets a pending pod's `status.nominatedNodeName`: the node on which other pods are preempted for it. If two
    /// schedulers nominate nodes for the same pod, only the first succeeds.
    ///
    /// # Errors
    /// When the pod is no longer pending, or its nomination is no longer the one that the scheduler has seen.
    pub async fn nominate(&self, nominee: &Nominee) -> Result<(), ApiError> {
        let key = keys::object_key(Kind::Pod, &nominee.namespace, &nominee.pod)?;
        keys::check_name("node", &nominee.node)?;
        let decide = |object: &Object| {
            let pending_pod = object.as_pod().filter(|pod| {
                pod.uid() == nominee.uid && pod.node_name().is_none() && !pod.is_terminating() && !pod.is_terminal()
            });
            let Some(pod) = pending_pod else {
                return Err(ApiError::Precondition(format!("pod {key} does not wait for a place any more")));
            };

            let current_node = &pod.status().nominated_node_name;
            if *current_node != nominee.seen {
                let detail =
                    if current_node.is_empty() { "it has none".to_owned() } else { format!("it is {current_node}") };
                return Err(ApiError::Precondition(format!(
                    "the nomination of pod {key} is not {:?} any more: {detail}",
                    nominee.seen
                )));
            }

            let mut pod = pod.clone();
            pod.status_mut().nominated_node_name.clone_from(&nominee.node);
            Ok(UpdateDecision::put(pod))
        };
        self.modify_without_admission(Kind::Pod, &key, decide).await.map(drop)
    }
}

/// Same as [`delete::decide`], for a pod. A pod that is marked gets the condition `DisruptionTarget`, with `why` as its
/// reason and message.
pub(super) fn delete_with_reason(
    pod: &Object,
    grace: Option<i64>,
    why: (&str, &str),
    now: Time,
) -> Result<UpdateDecision, ApiError> {
    let mut decision = delete::decide(pod, grace, now)?;
    if let UpdateDecision::Put(marked) = &mut decision
        && let Some(pod) = marked.as_pod_mut()
    {
        pod.set_condition(disruption::DISRUPTION_TARGET, "True", why.0, why.1, now);
    }
    Ok(decision)
}

/// Decides on an eviction. `budgets` are those of the pod's namespace.
fn decide(
    object: &Object,
    budgets: &[BudgetWithCounts],
    grace: Option<i64>,
    why: (&str, &str),
    now: Time,
) -> Result<Disruption, ApiError> {
    let Some(pod) = object.as_pod() else { return Err(ApiError::invalid_request("only a pod can be evicted")) };
    Ok(Disruption { charge: charge(pod, budgets, now)?, decision: delete_with_reason(object, grace, why, now)? })
}

/// Charges one disruption to the budgets of a pod's namespace.
fn charge(pod: &Pod, budgets: &[BudgetWithCounts], now: Time) -> Result<Charge, ApiError> {
    let mut budget_revisions = Vec::new();
    let mut budget_updates = Vec::new();
    let mut refusals = Vec::new();
    for (entry, pods) in budgets.iter().filter(|_| !disruption::goes_freely(pod)) {
        let Some(budget) = entry.object.as_budget() else { continue };
        // A budget with an invalid selector is skipped. Validation normally keeps such a budget out of the datastore.
        if !Scope::of(budget).is_ok_and(|scope| scope.has(pod)) {
            continue;
        }

        let standing = Standing::of(budget.spec(), *pods);
        budget_revisions.push((entry.key.clone(), entry.revision));
        match standing.judge(budget.spec(), pod) {
            BudgetVerdict::Free => {}
            BudgetVerdict::Counts => {
                let mut budget = budget.clone();
                budget.status = Some(standing.without(pod).status(&budget, now));
                budget.meta_mut().resource_version.clear();
                budget_updates.push((entry.key.clone(), budget.into()));
            }
            BudgetVerdict::Refused => refusals.push(format!("the disruption budget {} {standing}", budget.name())),
        }
    }

    if !refusals.is_empty() {
        return Err(ApiError::Budget { pod: pod.key(), detail: refusals.join("; ") });
    }
    Ok(Charge { budget_revisions, budget_updates })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_proto::{
        disruption::Counted,
        v1::{LabelSelector, Pod, PodDisruptionBudget, PodDisruptionBudgetSpec},
    };

    use super::*;
    use minipod_apiserver_cache::entry::CachedObject;

    fn entry(kind: Kind, object: Object, revision: i64) -> Arc<CachedObject> {
        let key = object.key();
        Arc::new(CachedObject::decode(kind, &key, &object.encode_inner(), revision).expect("it decodes"))
    }

    fn pod(name: &str, app: &str, phase: &str, ready: &str) -> Object {
        let mut pod = Pod::default();
        let meta = pod.meta_mut();
        (meta.name, meta.namespace, meta.uid) = (name.into(), "d".into(), format!("uid-{name}"));
        meta.labels.insert("app".into(), app.into());
        pod.spec_mut().node_name = "n".into();
        pod.status_mut().phase = phase.into();
        pod.status_mut().set_condition("Ready", ready, "", "", Time::from_unix(1, 0));
        pod.into()
    }

    fn budget(name: &str, app: &str, least: i32) -> Arc<CachedObject> {
        let mut budget = PodDisruptionBudget::default();
        let meta = budget.meta_mut();
        (meta.name, meta.namespace) = (name.into(), "d".into());
        let labels = [("app".to_owned(), app.to_owned())].into();
        let selector = Some(LabelSelector { match_labels: labels, ..LabelSelector::default() });
        budget.spec =
            Some(PodDisruptionBudgetSpec { min_available: Some(least.into()), selector, ..Default::default() });
        entry(Kind::PodDisruptionBudget, budget.into(), 7)
    }

    #[test]
    fn eviction_respects_disruption_budgets() {
        let now = Time::from_unix(1_000, 0);
        let web = |name: &str| pod(name, "web", "Running", "True");
        let pods: Vec<Arc<CachedObject>> =
            [web("a"), web("b"), pod("c", "db", "Running", "True")].map(|pod| entry(Kind::Pod, pod, 5)).into();
        type Case = (&'static str, Object, Vec<Arc<CachedObject>>, Result<&'static str, &'static str>);

        let cases: [Case; 7] = [
            ("none", web("a"), vec![], Ok("at 1030, compared [], taken []")),
            ("room", web("a"), vec![budget("x", "web", 1)], Ok("at 1030, compared [d/x@7], taken [d/x allows 0]")),
            (
                "none left",
                web("a"),
                vec![budget("x", "web", 2)],
                Err(
                    "cannot evict pod d/a as it would violate the pod's disruption budget: the disruption budget x needs 2 \
                     healthy pods and has 2 currently",
                ),
            ),
            ("another's", web("a"), vec![budget("x", "db", 1)], Ok("at 1030, compared [], taken []")),
            (
                "both must allow",
                web("a"),
                vec![budget("x", "web", 1), budget("y", "web", 2)],
                Err(
                    "cannot evict pod d/a as it would violate the pod's disruption budget: the disruption budget y needs 2 \
                     healthy pods and has 2 currently",
                ),
            ),
            (
                "not begun",
                pod("a", "web", "Pending", "False"),
                vec![budget("x", "web", 2)],
                Ok("at 1030, compared [], taken []"),
            ),
            (
                "ended",
                pod("a", "web", "Failed", "False"),
                vec![budget("x", "web", 2)],
                Ok("removed, compared [], taken []"),
            ),
        ];

        for (name, pod, budgets, want) in cases {
            let counted = |budget: &Arc<CachedObject>| {
                let scope = Scope::of(budget.object.as_budget().expect("a budget")).expect("a selector");
                let all = pods.iter().filter_map(|entry| entry.object.as_pod()).filter(|pod| scope.has(pod));
                (Arc::clone(budget), Counted::of(all))
            };
            let budgets: Vec<BudgetWithCounts> = budgets.iter().map(counted).collect();
            let shown = decide(&pod, &budgets, None, (EVICTION_REASON, EVICTION_MESSAGE), now).map(|plan| {
                let budget_revisions: Vec<String> =
                    plan.charge.budget_revisions.iter().map(|(key, at)| format!("{key}@{at}")).collect();
                let allowed = |object: &Object| {
                    object
                        .as_budget()
                        .and_then(|budget| budget.status.clone())
                        .map_or(-1, |one| one.disruptions_allowed)
                };
                let budget_updates: Vec<String> = plan
                    .charge
                    .budget_updates
                    .iter()
                    .map(|(key, object)| format!("{key} allows {}", allowed(object)))
                    .collect();

                let decision = match plan.decision {
                    UpdateDecision::Keep => "kept".to_owned(),
                    UpdateDecision::Delete => "removed".to_owned(),
                    UpdateDecision::Put(object) => {
                        let pod = object.as_pod().expect("a pod");
                        assert!(pod.condition_true("DisruptionTarget"), "{name}");
                        format!("at {}", object.meta().deletion_timestamp.map_or(0, |at| at.seconds))
                    }
                };
                format!("{decision}, compared [{}], taken [{}]", budget_revisions.join(" "), budget_updates.join(" "))
            });
            assert_eq!(
                shown.map_err(|error| error.to_string()),
                want.map(str::to_owned).map_err(str::to_owned),
                "{name}"
            );
        }
    }
}
