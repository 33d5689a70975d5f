//! Paces a rollout: decides whether one more serving pod may get an update that can make it unready.
//!
//! The cached cluster view may lag behind the datastore, so the write of the update checks the disruption budgets
//! again.

use std::collections::HashMap;

use minipod_proto::{
    Kind, Resource,
    disruption::{Amount, Scope, Standing},
    v1::Pod,
};

use crate::{ClusterView, owner::count_to_usize};

const DEFAULT_LIMIT: Amount = Amount::Percent(25);

/// How a pod counts against its workload's limit of concurrent updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateSlot {
    /// The pod does not count against the limit.
    Free,
    /// The pod is being updated, or is not verified yet.
    Taken,
    /// No other pod of the workload may change now.
    Blocking,
}

/// Why a pod may not change now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateBlocker {
    /// Other pods of its workload come first.
    WorkloadLimit,
    /// A disruption budget forbids it, with this message.
    Budget(String),
}

#[derive(Default)]
struct SlotUsage {
    pods: usize,
    taken: usize,
    is_blocked: bool,
}

struct Budget {
    name: String,
    scope: Scope,
    standing: Standing,
}

/// Tracks how many more pods one reconcile pass may update.
pub struct RolloutPacer<'a> {
    view: &'a dyn ClusterView,
    limit: Amount,
    workloads: HashMap<&'a str, SlotUsage>,
    /// Keyed by namespace, and loaded on first use.
    budgets: HashMap<&'a str, Vec<Budget>>,
}

impl<'a> RolloutPacer<'a> {
    /// `limit` applies per workload, and defaults to 25%. `pods` has the workload and the slot of each pod.
    pub fn new(
        view: &'a dyn ClusterView,
        limit: Option<Amount>,
        pods: impl IntoIterator<Item = (&'a str, UpdateSlot)>,
    ) -> RolloutPacer<'a> {
        let mut workloads = HashMap::<&str, SlotUsage>::new();
        for (workload, slot) in pods {
            let load = workloads.entry(workload).or_default();
            load.pods += 1;
            load.taken += usize::from(slot == UpdateSlot::Taken);
            load.is_blocked |= slot == UpdateSlot::Blocking;
        }
        RolloutPacer { view, limit: limit.unwrap_or(DEFAULT_LIMIT), workloads, budgets: HashMap::new() }
    }

    /// Whether a disruption budget selects the pod.
    pub fn has_budget(&mut self, pod: &'a Pod) -> bool {
        self.budgets_of(pod).next().is_some()
    }

    /// Counts the change of a pod. A pod that does not serve may always change.
    ///
    /// # Errors
    /// When the pod has to wait. Then nothing is counted.
    pub fn take(&mut self, pod: &'a Pod, workload: Option<&'a str>) -> Result<(), UpdateBlocker> {
        if pod.condition_true("Ready") {
            let load = workload.and_then(|workload| self.workloads.get(workload));
            if load.is_some_and(|load| load.is_blocked || load.taken >= self.limit_of(load.pods)) {
                return Err(UpdateBlocker::WorkloadLimit);
            }
            if let Some(Budget { name, standing, .. }) = self.budgets_of(pod).find(|it| it.standing.allowed == 0) {
                return Err(UpdateBlocker::Budget(format!("the disruption budget {name} {standing}")));
            }
            self.budgets_of(pod).for_each(|budget| budget.standing = budget.standing.without(pod));
        }

        if let Some(workload) = workload {
            self.workloads.entry(workload).or_default().taken += 1;
        }
        Ok(())
    }

    /// A percentage is rounded down, as the `maxUnavailable` of a Deployment is.
    fn limit_of(&self, pods: usize) -> usize {
        let limit = match self.limit {
            Amount::Count(count) => count_to_usize(count.into()),
            Amount::Percent(percent) => pods * count_to_usize(percent.into()) / 100,
        };
        limit.max(1)
    }

    fn budgets_of(&mut self, pod: &'a Pod) -> impl Iterator<Item = &mut Budget> {
        let view = self.view;
        let namespace = pod.namespace();
        let budgets = self.budgets.entry(namespace).or_insert_with(|| read_budgets(view, namespace));
        budgets.iter_mut().filter(move |budget| budget.scope.has(pod))
    }
}

fn read_budgets(view: &dyn ClusterView, namespace: &str) -> Vec<Budget> {
    let objects = view.list(Kind::PodDisruptionBudget, namespace);
    let budgets = objects.iter().filter_map(|object| {
        let budget = object.as_budget()?;
        let standing = Standing::of(budget.spec(), view.pods_of_budget(budget)?);
        Some(Budget { name: budget.name().to_owned(), scope: Scope::of(budget).ok()?, standing })
    });
    budgets.collect()
}
