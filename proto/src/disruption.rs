//! Pure calculations for PodDisruptionBudgets (policy/v1). A budget limits how many pods of an application may be
//! unavailable at the same time because of evictions, preemptions and rollouts of injected sidecars.
//!
//! A percentage and `maxUnavailable` refer to the number of *expected* pods. For the pods of a controller such as a
//! Deployment, the API server takes that number from the controller's replicas. Other pods count as they exist,
//! including those that are terminating. If nothing replaces such pods after an eviction, `minAvailable: 50%` lets 4
//! pods become 2, and later 1. For them, only an integer `minAvailable` keeps a fixed minimum.

use std::fmt;

use crate::{
    selector::{LabelSelector, SelectorError},
    v1::{
        Condition, IntOrString, Pod, PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus, Time,
        int_or_string::Value,
    },
};

/// Condition of a budget: whether it allows a disruption now.
pub const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";
/// Condition of a pod that was chosen for eviction or preemption.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// Default policy for running but unready pods: they may be evicted only while the budget has as many healthy pods as
/// it needs.
pub const IF_HEALTHY_BUDGET: &str = "IfHealthyBudget";
/// Policy for running but unready pods: they may always be evicted.
pub const ALWAYS_ALLOW: &str = "AlwaysAllow";
/// How long an entry stays in `status.disruptedPods`, as in Kubernetes.
const DISRUPTED_S: u64 = 120;

/// A number of pods, or a percentage of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Amount {
    /// A number of pods.
    Count(i32),
    /// A percentage, rounded up to whole pods.
    Percent(i32),
}

impl Amount {
    /// Parses `3` or `"25%"`.
    ///
    /// # Errors
    /// The value is neither a non-negative number nor a percentage up to 100%. The error describes the valid values.
    pub fn read(value: &IntOrString) -> Result<Amount, &'static str> {
        const WANTED: &str = "want a number of pods from 0 on, or a percentage from \"0%\" to \"100%\"";
        match &value.value {
            None => Ok(Amount::Count(0)),
            Some(Value::Int(count)) if *count >= 0 => Ok(Amount::Count(*count)),
            Some(Value::Str(text)) => {
                let digits = text.strip_suffix('%').filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
                let percent = digits.and_then(|digits| digits.parse().ok()).filter(|percent| *percent <= 100);
                percent.map(Amount::Percent).ok_or(WANTED)
            }
            Some(Value::Int(_)) => Err(WANTED),
        }
    }

    /// Resolves this amount to a pod count, out of `all` pods.
    pub fn of(self, all: i32) -> i32 {
        match self {
            Amount::Count(count) => count,
            Amount::Percent(percent) => {
                let part = (i64::from(all) * i64::from(percent) + 99) / 100;
                i32::try_from(part).unwrap_or(i32::MAX)
            }
        }
    }
}

/// Counts of the pods that a budget selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counted {
    /// Pods that have not terminated. The API server may count a controller's replicas instead of its current pods.
    pub expected: i32,
    /// Pods that are ready and not terminating.
    pub healthy: i32,
}

impl Counted {
    /// Counts `pods`.
    pub fn of<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Counted {
        pods.into_iter().fold(Counted::default(), |all, pod| all.plus(&Counted::one(pod)))
    }

    /// Counts one pod.
    pub fn one(pod: &Pod) -> Counted {
        Counted { expected: i32::from(!pod.is_terminal()), healthy: i32::from(is_healthy(pod)) }
    }

    /// Adds the counts of other pods.
    #[must_use]
    pub fn plus(self, others: &Counted) -> Counted {
        Counted {
            expected: self.expected.saturating_add(others.expected),
            healthy: self.healthy.saturating_add(others.healthy),
        }
    }

    /// Subtracts the counts of some of the pods.
    #[must_use]
    pub fn minus(self, some: &Counted) -> Counted {
        Counted { expected: self.expected - some.expected, healthy: self.healthy - some.healthy }
    }
}

/// The current state of a budget: how many pods it has and needs, and how many evictions it allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Standing {
    /// Number of expected pods, as in `Counted::expected`.
    pub expected: i32,
    /// Pods that are ready and not terminating.
    pub healthy: i32,
    /// Number of pods that must stay healthy.
    pub desired: i32,
    /// Number of healthy pods that may be evicted now.
    pub allowed: i32,
}

/// A budget's decision on evicting one of its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Allowed. The eviction does not reduce the number of healthy pods.
    Free,
    /// Allowed. The eviction uses up one of the allowed disruptions.
    Counts,
    /// Refused, because the budget allows no disruption now.
    Refused,
}

/// The pods that a budget selects.
#[derive(Debug, Clone)]
pub struct Scope {
    namespace: String,
    /// The label selector. `None` selects no pods.
    selector: Option<LabelSelector>,
}

impl Scope {
    /// The scope of a budget. A budget without a selector selects no pods. An empty selector selects all pods of the
    /// namespace.
    ///
    /// # Errors
    /// The selector is invalid. Validation rejects such a budget.
    pub fn of(budget: &PodDisruptionBudget) -> Result<Scope, SelectorError> {
        let selector = budget.spec().selector.as_ref().map(LabelSelector::from_message).transpose()?;
        Ok(Scope { namespace: crate::Resource::namespace(budget).to_owned(), selector })
    }

    /// The namespace of the selected pods.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The label selector; `None` selects no pods.
    pub fn selector(&self) -> Option<&LabelSelector> {
        self.selector.as_ref()
    }

    /// Whether the budget selects this pod.
    pub fn has(&self, pod: &Pod) -> bool {
        let meta = crate::Resource::meta(pod);
        self.namespace == meta.namespace && self.selector.as_ref().is_some_and(|all| all.matches(&meta.labels))
    }
}

/// Whether a pod counts as healthy: it is ready, is not terminating, has not terminated, and is not being observed
/// after a sidecar update.
pub fn is_healthy(pod: &Pod) -> bool {
    pod.condition_true("Ready") && !pod.is_terminating() && !pod.is_terminal() && !is_on_trial(pod)
}

/// Whether a rollout has just updated one of the pod's injected sidecars (`helpers`), and the update may still make the
/// pod unready.
pub fn is_on_trial(pod: &Pod) -> bool {
    pod.spec().current_helpers().any(|sidecar| sidecar.on_trial)
}

/// Whether a pod may be evicted regardless of its budgets: it is pending, has terminated, or is terminating already.
pub fn goes_freely(pod: &Pod) -> bool {
    pod.is_terminal() || pod.is_terminating() || pod.phase() == crate::Phase::Pending
}

impl Standing {
    /// Computes the state of a budget from its pods. An invalid amount allows no disruption.
    pub fn of(spec: &PodDisruptionBudgetSpec, pods: Counted) -> Standing {
        let Counted { expected, healthy } = pods;
        let read = |amount: &Option<IntOrString>| amount.as_ref().map(Amount::read);
        let desired = match (read(&spec.min_available), read(&spec.max_unavailable)) {
            (Some(Ok(minimum)), _) => minimum.of(expected),
            (None, Some(Ok(maximum))) => expected.saturating_sub(maximum.of(expected)).max(0),
            (None, None) => 0,
            (Some(Err(_)), _) | (None, Some(Err(_))) => i32::MAX,
        };
        let allowed = if expected == 0 { 0 } else { healthy.saturating_sub(desired).max(0) };
        Standing { expected, healthy, desired, allowed }
    }

    /// Decides whether one of the budget's pods may be evicted.
    pub fn judge(&self, spec: &PodDisruptionBudgetSpec, pod: &Pod) -> Verdict {
        if goes_freely(pod) {
            return Verdict::Free;
        }

        if !is_healthy(pod) {
            let is_budget_met = self.healthy >= self.desired && self.desired > 0;
            if spec.unhealthy_pod_eviction_policy == ALWAYS_ALLOW || is_budget_met {
                return Verdict::Free;
            }
        }

        if self.allowed > 0 { Verdict::Counts } else { Verdict::Refused }
    }

    /// The state after the eviction of a pod with the decision [`Verdict::Counts`].
    #[must_use]
    pub fn without(mut self, pod: &Pod) -> Standing {
        self.healthy -= i32::from(is_healthy(pod));
        self.allowed = self.healthy.saturating_sub(self.desired).clamp(0, self.allowed.saturating_sub(1).max(0));
        self
    }

    /// The budget's status with these counts. Preserves the conditions and disrupted pods that clients have written.
    pub fn status(&self, budget: &PodDisruptionBudget, now: Time) -> PodDisruptionBudgetStatus {
        let generation = crate::Resource::meta(budget).generation;
        let PodDisruptionBudgetStatus { mut conditions, mut disrupted_pods, .. } =
            budget.status.clone().unwrap_or_default();
        disrupted_pods.retain(|_, since| since.seconds.abs_diff(now.seconds) < DISRUPTED_S);
        let old = conditions.iter().find(|condition| condition.r#type == DISRUPTION_ALLOWED);
        let (status, reason) =
            if self.allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time);
        let condition = Condition {
            r#type: DISRUPTION_ALLOWED.to_owned(),
            status: status.to_owned(),
            observed_generation: generation,
            last_transition_time: since.or(Some(now)),
            reason: reason.to_owned(),
            message: String::new(),
        };

        conditions.retain(|other| other.r#type != DISRUPTION_ALLOWED);
        conditions.insert(0, condition);
        PodDisruptionBudgetStatus {
            observed_generation: generation,
            disrupted_pods,
            disruptions_allowed: self.allowed,
            current_healthy: self.healthy,
            desired_healthy: self.desired,
            expected_pods: self.expected,
            conditions,
        }
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "needs {} healthy pods and has {} currently", self.desired, self.healthy)
    }
}

#[cfg(test)]
#[path = "disruption_tests.rs"]
mod tests;
