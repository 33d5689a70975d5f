//! Maintains the pod counts of each PodDisruptionBudget incrementally in the watch cache. An eviction or a status
//! update then reads one number instead of scanning the namespace. No I/O.

use std::collections::{BTreeMap, HashMap};

use minipod_api_types::DecodedObject;
use minipod_proto::{
    Kind, Resource,
    disruption::{Amount, Counted, Scope},
    v1::{ObjectMeta, OwnerReference, Pod, PodDisruptionBudget},
};

/// The counts of all budgets, by namespace and key.
#[derive(Debug, Default)]
pub struct BudgetCounts {
    budgets: HashMap<String, BTreeMap<String, Count>>,
}

#[derive(Debug)]
struct Count {
    scope: Scope,
    pods: Counted,
    /// The number of expected pods per controller. `None` for an integer `minAvailable`, which does not depend on the
    /// replica count.
    controllers: Option<BTreeMap<Controller, i32>>,
}

/// A controller whose `spec.replicas` gives the desired number of pods.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Controller {
    kind: Kind,
    key: String,
    uid: String,
}

impl Controller {
    fn of(meta: &ObjectMeta) -> Option<Controller> {
        let OwnerReference { kind, name, uid, .. } = meta.controller()?;
        let kind = Kind::ALL.into_iter().find(|known| known.has_scale() && known.name() == kind)?;
        Some(Controller { kind, key: format!("{}/{name}", meta.namespace), uid: uid.clone() })
    }

    fn find<'a>(&self, get: &impl Fn(Kind, &str) -> Option<&'a DecodedObject>) -> Option<&'a DecodedObject> {
        get(self.kind, &self.key).filter(|found| found.object().meta().uid == self.uid)
    }
}

impl Count {
    /// Adds a selected pod if `sign` is 1, or subtracts it if `sign` is -1.
    fn change(&mut self, pod: &Pod, sign: i32) {
        let one = Counted::one(pod);
        self.pods = if sign > 0 { self.pods.plus(&one) } else { self.pods.minus(&one) };
        if let Some(controllers) = &mut self.controllers
            && let Some(controller) = Controller::of(pod.meta())
        {
            match controllers.remove(&controller).unwrap_or(0) + sign * one.expected {
                0 => {}
                pods => drop(controllers.insert(controller, pods)),
            }
        }
    }

    /// The counts, using each controller's desired replicas instead of its existing pods. Otherwise a budget would
    /// allow another eviction between the termination of one pod and the creation of its replacement.
    fn with_replicas<'a>(&self, get: impl Fn(Kind, &str) -> Option<&'a DecodedObject>) -> Counted {
        let mut counted = self.pods;
        let mut workloads = HashMap::new();
        for (controller, pods) in self.controllers.iter().flatten() {
            let Some(direct) = controller.find(&get) else { continue };
            // During a rollout, several ReplicaSets share their Deployment's replicas.
            let workload = Controller::of(direct.object().meta()).and_then(|above| above.find(&get)).unwrap_or(direct);
            workloads.insert(&workload.object().meta().uid, workload);
            counted.expected -= pods;
        }

        let replicas = |workload: &DecodedObject| i32::try_from(workload.workload()?.replicas).ok();
        counted.expected = workloads.into_values().filter_map(replicas).fold(counted.expected, i32::saturating_add);
        counted
    }
}

impl BudgetCounts {
    /// A budget's pod counts; `None` if there is no such budget or its selector is invalid, which validation rejects.
    /// `get` finds an object by its kind and key.
    pub fn of<'a>(
        &self,
        namespace: &str,
        key: &str,
        get: impl Fn(Kind, &str) -> Option<&'a DecodedObject>,
    ) -> Option<Counted> {
        Some(self.budgets.get(namespace)?.get(key)?.with_replicas(get))
    }

    /// Whether a namespace has a budget.
    pub fn has_budgets(&self, namespace: &str) -> bool {
        self.budgets.contains_key(namespace)
    }

    /// Updates the counts after a pod was created, changed or deleted.
    pub fn pod(&mut self, namespace: &str, before: Option<&Pod>, after: Option<&Pod>) {
        for count in self.budgets.get_mut(namespace).into_iter().flat_map(BTreeMap::values_mut) {
            for (pod, sign) in [(before, -1), (after, 1)] {
                if let Some(pod) = pod.filter(|pod| count.scope.has(pod)) {
                    count.change(pod, sign);
                }
            }
        }
    }

    /// Counts the pods of a new or changed budget. `pods` are all pods of its namespace.
    pub fn budget<'a>(&mut self, key: &str, budget: &PodDisruptionBudget, pods: impl Iterator<Item = &'a Pod>) {
        let Ok(scope) = Scope::of(budget) else { return self.forget(budget.namespace(), key) };
        let is_fixed = matches!(budget.spec().min_available.as_ref().map(Amount::read), Some(Ok(Amount::Count(_))));
        let mut count =
            Count { scope: scope.clone(), pods: Counted::default(), controllers: (!is_fixed).then(BTreeMap::new) };
        pods.filter(|pod| scope.has(pod)).for_each(|pod| count.change(pod, 1));
        self.budgets.entry(budget.namespace().to_owned()).or_default().insert(key.to_owned(), count);
    }

    /// Removes a deleted budget.
    pub fn forget(&mut self, namespace: &str, key: &str) {
        if let Some(budgets) = self.budgets.get_mut(namespace) {
            budgets.remove(key);
            if budgets.is_empty() {
                self.budgets.remove(namespace);
            }
        }
    }
}
