//! Combines the findings of all updated pods into the verdict on a guarded rollout, which rolls back unless updated
//! pods stay healthy for an observation period.

use std::collections::HashMap;

use minipod_proto::{
    Resource,
    v1::{Pod, Time},
};

use super::FailureCause;
use super::evidence::{PodEvidence, PodFinding, PriorHealth, RolloutRules, UpdatedPodState};

/// A single pod may fail for its own reasons.
const MIN_FAILED_PODS: usize = 2;
/// App failures count if they affect at least one in this many updated replicas.
const APP_FAILURE_ONE_IN: usize = 4;

/// The result for the pods that have the new version so far.
#[derive(Debug, Clone, PartialEq)]
pub enum RolloutVerdict {
    /// The result is undecided.
    Wait(PendingVerdict),
    /// The version works.
    Verified,
    /// The version has failed, for this reason.
    Failed(FailureCause),
    /// None of the pods can show whether the version works.
    Inconclusive,
}

/// An undecided result.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PendingVerdict {
    /// The next time at which the result may change without a status report from a node.
    pub until: Option<Time>,
    /// Whether a pod is not ready with the new version yet. Otherwise all are in their observation period.
    pub is_changing: bool,
}

type EvaluatedPod<'a> = (&'a PodEvidence<'a>, PodFinding);

/// Evaluates a new version. `has_candidates` says whether running pods can still get it.
pub fn evaluate(evidence: &[&PodEvidence], has_candidates: bool, rules: &RolloutRules, now: Time) -> RolloutVerdict {
    let all: Vec<EvaluatedPod> = evidence.iter().map(|it| (*it, it.finding(rules, now))).collect();
    if let Some((_, cause)) = culprit(&all, has_candidates, rules) {
        return RolloutVerdict::Failed(cause);
    }
    match wait(evidence, rules, now) {
        Some(wait) => RolloutVerdict::Wait(wait),
        None if all.iter().any(|(_, finding)| *finding == PodFinding::Verified) => RolloutVerdict::Verified,
        None => RolloutVerdict::Inconclusive,
    }
}

/// The pod and the cause for which [`evaluate`] fails a version.
pub fn blame<'a>(
    evidence: &[&'a PodEvidence<'a>],
    has_candidates: bool,
    rules: &RolloutRules,
    now: Time,
) -> Option<(&'a Pod, String)> {
    let all: Vec<EvaluatedPod> = evidence.iter().map(|of_pod| (*of_pod, of_pod.finding(rules, now))).collect();
    culprit(&all, has_candidates, rules).map(|(pod, cause)| (pod, cause.message))
}

fn culprit<'a>(
    all: &[EvaluatedPod<'a>],
    has_candidates: bool,
    rules: &RolloutRules,
) -> Option<(&'a Pod, FailureCause)> {
    fault(all, has_candidates, rules).or_else(|| failed_pods(all))
}

/// Whether the rollout has to wait for any of these pods. Unhealthy and new apps delay it only while no other pod is
/// more conclusive, because a large cluster always has some.
pub fn wait(evidence: &[&PodEvidence], rules: &RolloutRules, now: Time) -> Option<PendingVerdict> {
    let has_healthy_baseline =
        evidence.iter().any(|it| stayed_healthy(it) || it.finding(rules, now) == PodFinding::Verified);
    let holds = |it: &PodEvidence| match (it.before, &it.state) {
        (PriorHealth::Healthy, _)
        | (_, UpdatedPodState::Changing { .. })
        | (PriorHealth::New, UpdatedPodState::Unready { .. }) => true,
        _ => !has_healthy_baseline,
    };
    let waits = evidence.iter().filter(|it| holds(it)).filter_map(|it| match it.finding(rules, now) {
        PodFinding::Pending(until) => {
            Some(PendingVerdict { until, is_changing: !matches!(it.state, UpdatedPodState::Up { .. }) })
        }
        _ => None,
    });
    waits.reduce(|a, b| PendingVerdict {
        until: a.until.into_iter().chain(b.until).min_by_key(Time::unix_ms),
        is_changing: a.is_changing || b.is_changing,
    })
}

/// Whether a pod has served before the change, and serves with the new version.
fn stayed_healthy(evidence: &PodEvidence) -> bool {
    evidence.before == PriorHealth::Healthy && matches!(evidence.state, UpdatedPodState::Up { .. })
}

fn fault<'a>(all: &[EvaluatedPod<'a>], has_candidates: bool, rules: &RolloutRules) -> Option<(&'a Pod, FailureCause)> {
    let mut replicas = HashMap::<&str, (usize, usize)>::new();
    for (evidence, finding) in all.iter().filter(|(it, _)| it.before == PriorHealth::Healthy) {
        let (harmed, changed) = replicas.entry(&evidence.workload).or_default();
        *harmed += usize::from(matches!(finding, PodFinding::AppFailed(_)));
        *changed += 1;
    }

    let is_common = |workload: &str| {
        replicas.get(workload).is_some_and(|(harmed, changed)| harmed * APP_FAILURE_ONE_IN >= *changed)
    };
    let works_nowhere = !has_candidates
        && all
            .iter()
            .all(|(_, it)| matches!(it, PodFinding::Broken(_) | PodFinding::AppFailed(_) | PodFinding::PodFailed));
    all.iter().find_map(|(evidence, finding)| {
        let (cause, counts) = match (finding, evidence.before) {
            (PodFinding::Broken(cause), before) => (cause, before != PriorHealth::Unhealthy || works_nowhere),
            (PodFinding::AppFailed(cause), PriorHealth::Healthy) => (cause, is_common(&evidence.workload)),
            (PodFinding::AppFailed(cause), PriorHealth::New) => (cause, works_nowhere && rules.has_predecessor),
            _ => return None,
        };
        counts.then(|| (evidence.pod, cause.prefixed(&format!("in pod {}, ", evidence.pod.key()))))
    })
}

/// Detects a version that makes whole pods fail. Each such pod drops out of its rollout step, and the next pod would
/// then fail too.
fn failed_pods<'a>(all: &[EvaluatedPod<'a>]) -> Option<(&'a Pod, FailureCause)> {
    // A Job that always fails must not outvote the pods that allow a comparison.
    let has_healthy_baseline = all.iter().any(|(it, _)| stayed_healthy(it));
    let counts =
        |before: PriorHealth| before == PriorHealth::Healthy || (before == PriorHealth::New && !has_healthy_baseline);
    let failed: Vec<_> =
        all.iter().filter(|(it, finding)| *finding == PodFinding::PodFailed && counts(it.before)).collect();
    let (first, _) = failed.first().filter(|_| failed.len() >= MIN_FAILED_PODS && failed.len() * 2 > all.len())?;
    let cause = format!("{} pods have failed with it, such as {}", failed.len(), first.pod.key());
    Some((first.pod, FailureCause::plain(cause)))
}
