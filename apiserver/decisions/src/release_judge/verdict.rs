//! Says what all changed pods show together.

use std::collections::HashMap;

use minipod_proto::{
    Resource,
    v1::{Pod, Time},
};

use super::evidence::{Before, Evidence, Finding, Rules, State};

/// A single pod may fail for its own reasons.
const MIN_FAILED_PODS: usize = 2;
/// Harm counts if it hits at least one in this many changed replicas of an app.
const HARMED_ONE_IN: usize = 4;

/// The result for the pods that have the new version so far.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// The result is open.
    Wait(Wait),
    /// The version works.
    Proved,
    /// The version has failed, for this cause.
    Failed(String),
    /// None of the pods can show whether the version works.
    NoProof,
}

/// A result that is open.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Wait {
    /// The next time at which the result may change without a report.
    pub until: Option<Time>,
    /// Whether a pod is not ready with the new version yet. Otherwise all are only watched.
    pub is_changing: bool,
}

type Judged<'a> = (&'a Evidence<'a>, Finding);

/// Judges a new version. `has_candidates` says whether running pods can still get it.
pub fn judge(evidence: &[&Evidence], has_candidates: bool, rules: &Rules, now: Time) -> Verdict {
    let all: Vec<Judged> = evidence.iter().map(|it| (*it, it.finding(rules, now))).collect();
    if let Some((_, cause)) = culprit(&all, has_candidates, rules) {
        return Verdict::Failed(cause);
    }
    match wait(evidence, rules, now) {
        Some(wait) => Verdict::Wait(wait),
        None if all.iter().any(|(_, finding)| *finding == Finding::Proved) => Verdict::Proved,
        None => Verdict::NoProof,
    }
}

/// The pod and the cause for which [`judge`] fails a version.
pub fn blame<'a>(
    evidence: &[&'a Evidence<'a>],
    has_candidates: bool,
    rules: &Rules,
    now: Time,
) -> Option<(&'a Pod, String)> {
    let all: Vec<Judged> = evidence.iter().map(|of_pod| (*of_pod, of_pod.finding(rules, now))).collect();
    culprit(&all, has_candidates, rules)
}

fn culprit<'a>(all: &[Judged<'a>], has_candidates: bool, rules: &Rules) -> Option<(&'a Pod, String)> {
    fault(all, has_candidates, rules).or_else(|| failed_pods(all))
}

/// Whether the release has to wait for any of these pods. Sick and new apps hold it only while no other pod shows more,
/// because a large cluster always has some.
pub fn wait(evidence: &[&Evidence], rules: &Rules, now: Time) -> Option<Wait> {
    let has_witness = evidence.iter().any(|it| is_witness(it) || it.finding(rules, now) == Finding::Proved);
    let holds = |it: &Evidence| match (it.before, &it.state) {
        (Before::Well, _) | (_, State::Changing { .. }) | (Before::New, State::Unready { .. }) => true,
        _ => !has_witness,
    };
    let waits = evidence.iter().filter(|it| holds(it)).filter_map(|it| match it.finding(rules, now) {
        Finding::Open(until) => Some(Wait { until, is_changing: !matches!(it.state, State::Up { .. }) }),
        _ => None,
    });
    waits.reduce(|a, b| Wait {
        until: a.until.into_iter().chain(b.until).min_by_key(Time::unix_ms),
        is_changing: a.is_changing || b.is_changing,
    })
}

/// Whether a pod has served before the change, and serves with the new version.
fn is_witness(evidence: &Evidence) -> bool {
    evidence.before == Before::Well && matches!(evidence.state, State::Up { .. })
}

fn fault<'a>(all: &[Judged<'a>], has_candidates: bool, rules: &Rules) -> Option<(&'a Pod, String)> {
    let mut replicas = HashMap::<&str, (usize, usize)>::new();
    for (evidence, finding) in all.iter().filter(|(it, _)| it.before == Before::Well) {
        let (harmed, changed) = replicas.entry(&evidence.workload).or_default();
        *harmed += usize::from(matches!(finding, Finding::Harmed(_)));
        *changed += 1;
    }

    let is_common =
        |workload: &str| replicas.get(workload).is_some_and(|(harmed, changed)| harmed * HARMED_ONE_IN >= *changed);
    let works_nowhere = !has_candidates
        && all.iter().all(|(_, it)| matches!(it, Finding::Broken(_) | Finding::Harmed(_) | Finding::PodFailed));
    all.iter().find_map(|(evidence, finding)| {
        let (cause, counts) = match (finding, evidence.before) {
            (Finding::Broken(cause), before) => (cause, before != Before::Sick || works_nowhere),
            (Finding::Harmed(cause), Before::Well) => (cause, is_common(&evidence.workload)),
            (Finding::Harmed(cause), Before::New) => (cause, works_nowhere && rules.has_predecessor),
            _ => return None,
        };
        counts.then(|| (evidence.pod, format!("in pod {}, {cause}", evidence.pod.key())))
    })
}

/// Finds a version that makes whole pods fail. Each such pod leaves its step, and the next one would follow it.
fn failed_pods<'a>(all: &[Judged<'a>]) -> Option<(&'a Pod, String)> {
    // A Job that always fails must not outvote the pods that allow a comparison.
    let has_witness = all.iter().any(|(it, _)| is_witness(it));
    let counts = |before: Before| before == Before::Well || (before == Before::New && !has_witness);
    let failed: Vec<_> =
        all.iter().filter(|(it, finding)| *finding == Finding::PodFailed && counts(it.before)).collect();
    let (first, _) = failed.first().filter(|_| failed.len() >= MIN_FAILED_PODS && failed.len() * 2 > all.len())?;
    Some((first.pod, format!("{} pods have failed with it, such as {}", failed.len(), first.pod.key())))
}
