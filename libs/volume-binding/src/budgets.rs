//! Decides whether a PodDisruptionBudget lets the pods that share volumes all stop at once, as a move needs. Asking for
//! each eviction separately would stop some of them in vain.

use std::fmt;

use minipod_proto::{
    Resource,
    disruption::{Counted, Scope, Standing, Verdict, goes_freely},
    v1::{Pod, PodDisruptionBudget},
};

/// A budget that would refuse one of the evictions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BudgetConflict {
    namespace: String,
    name: String,
    standing: Standing,
    /// How many of the budget's pods must stop.
    pub pods: usize,
    /// Whether it would refuse even if all its pods were healthy.
    pub is_permanent: bool,
}

impl BudgetConflict {
    /// The conflict of a budget with evicting `pods` in this order. `counted` covers all pods of the budget.
    #[must_use]
    pub fn find(budget: &PodDisruptionBudget, counted: Counted, pods: &[&Pod]) -> Option<BudgetConflict> {
        let scope = Scope::of(budget).ok()?;
        let selected: Vec<&Pod> = pods.iter().copied().filter(|pod| scope.has(pod) && !goes_freely(pod)).collect();
        let standing = Standing::of(budget.spec(), counted);
        if allows_all(budget, standing, &selected) {
            return None;
        }

        let at_best =
            Standing::of(budget.spec(), Counted { healthy: counted.expected.max(counted.healthy), ..counted });
        Some(BudgetConflict {
            namespace: budget.namespace().to_owned(),
            name: budget.name().to_owned(),
            standing,
            pods: selected.len(),
            is_permanent: usize::try_from(at_best.allowed).unwrap_or(0) < selected.len(),
        })
    }

    /// Whether waiting is useless. A single pod may stop once somebody adds a replica, as in any drain.
    #[must_use]
    pub fn prevents_move(&self) -> bool {
        self.is_permanent && self.pods > 1
    }

    /// How the user can accept the pause.
    #[must_use]
    pub fn remedy(&self) -> String {
        let BudgetConflict { namespace, name, pods, .. } = self;
        format!(
            "to accept a short pause, let the budget allow {pods} unavailable, or delete it for now: minictl delete \
             pdb/{name} -n {namespace}"
        )
    }
}

fn allows_all(budget: &PodDisruptionBudget, mut standing: Standing, pods: &[&Pod]) -> bool {
    for pod in pods {
        match standing.judge(budget.spec(), pod) {
            Verdict::Free => {}
            Verdict::Counts => standing = standing.without(pod),
            Verdict::Refused => return false,
        }
    }

    true
}

impl fmt::Display for BudgetConflict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BudgetConflict { namespace, name, standing, pods, .. } = self;
        write!(formatter, "the disruption budget {namespace}/{name} {standing}")?;
        if *pods > 1 {
            write!(formatter, ", but {pods} of them must stop at once for their volumes")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn a_budget_must_allow_all_evictions_together() {
        let parse = |text: &str| manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
        let status = serde_json::json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        let pod = serde_json::json!({"metadata": {"labels": {"app": "web"}}, "status": status});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");

        for (rule, app, healthy, stopping, expected) in [
            ("maxUnavailable: 1", "web", 3, 3, "prevents"),
            ("maxUnavailable: 1", "other", 3, 3, "allows"),
            ("maxUnavailable: 1", "web", 3, 1, "allows"),
            ("maxUnavailable: 3", "web", 3, 3, "allows"),
            ("maxUnavailable: 2", "web", 2, 2, "waits"),
            ("minAvailable: 3", "web", 3, 1, "waits"),
            ("minAvailable: 2", "web", 3, 2, "prevents"),
        ] {
            let spec = format!("{{{rule}, selector: {{matchLabels: {{app: {app}}}}}}}");
            let object = parse(&format!("{{apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {spec}}}"));
            let budget = PodDisruptionBudget::try_from(object).expect("a budget");

            let found = match BudgetConflict::find(&budget, Counted { expected: 3, healthy }, &vec![&pod; stopping]) {
                None => "allows",
                Some(conflict) if conflict.prevents_move() => "prevents",
                Some(_) => "waits",
            };
            assert_eq!(found, expected, "{rule} {app} {healthy} {stopping}");
        }
    }
}
