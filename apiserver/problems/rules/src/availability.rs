//! Remembers which workloads have served, and when they had no ready pod. No object stores this, so it covers only the
//! time in which the tracker has existed.

use std::collections::{BTreeMap, VecDeque};

use minipod_api_types::{DaemonSet, Deployment, SharedObject, StatefulSet};
use minipod_decisions::{owner::StoredDocument, sleep};
use minipod_proto::{Kind, v1::Time};

use crate::{Problem, ProblemKind, ProblemObject, Severity, evaluation::Evaluation, findings::PodCounts};

/// An outage counts for this long after its end.
const WINDOW_S: i64 = 1_800;
/// This many outages in the window are a pending problem.
const REPEATED_OUTAGES: usize = 3;
/// With this much downtime in total, they are a lasting problem.
const MAX_DOWNTIME_S: i64 = 300;
/// The outages are forgotten when the workload has been available for this long.
const RECOVERY_S: i64 = 600;
/// Probes run at most once a second, so this many outages always reach [`MAX_DOWNTIME_S`].
const MAX_OUTAGES: usize = 300;

/// Identifies a workload's spec. The past of one spec says nothing about the next.
#[derive(PartialEq)]
struct SpecVersion {
    uid: String,
    generation: i64,
}

impl SpecVersion {
    fn of(workload: &SharedObject) -> SpecVersion {
        SpecVersion { uid: workload.meta().uid.clone(), generation: workload.meta().generation }
    }
}

struct Outage {
    start_ms: i64,
    /// `None` while it lasts.
    end_ms: Option<i64>,
}

/// The recent outages of one workload.
struct History {
    spec: SpecVersion,
    /// The oldest comes first.
    outages: VecDeque<Outage>,
    /// The description of the last outage.
    last: Problem,
}

/// What the tracker has seen of the workloads' availability.
#[derive(Default)]
pub(crate) struct Availability {
    /// The workloads whose current spec was rolled out and had a ready pod, by kind and key.
    served: BTreeMap<(Kind, String), SpecVersion>,
    histories: BTreeMap<ProblemObject, History>,
}

impl Availability {
    /// Records the latest state of an object; `None` if it is gone.
    pub fn note(&mut self, kind: Kind, key: &str, object: Option<&SharedObject>) {
        let key = (kind, key.to_owned());
        let earlier = self.served.remove(&key);
        let Some(workload) = object else { return };
        let spec = SpecVersion::of(workload);
        let has_served = earlier.as_ref() == Some(&spec) || is_serving_current_spec(workload);
        if has_served && !StoredDocument::of(workload.clone()).is_some_and(|stored| sleep::is_down_for_sleep(&stored)) {
            self.served.insert(key, spec);
        }
    }

    pub fn forget_missing(&mut self, exists: impl Fn(Kind, &str) -> bool) {
        self.served.retain(|(kind, key), _| exists(*kind, key));
    }

    /// Whether the workload has had a ready pod since its last rollout, scaling or sleep.
    pub fn has_served(&self, workload: &ProblemObject) -> bool {
        Kind::from_name(&workload.kind).is_some_and(|kind| self.served.contains_key(&(kind, workload.key())))
    }

    /// Records the outages that exist now, and reports the workloads that have them repeatedly.
    pub fn find(&mut self, mut current: BTreeMap<ProblemObject, Problem>, evaluation: &mut Evaluation) {
        self.histories.retain(|workload, history| {
            workload.get(evaluation.view).is_some_and(|stored| SpecVersion::of(&stored) == history.spec)
        });
        for (workload, problem) in &current {
            if let Some(stored) = workload.get(evaluation.view) {
                let new =
                    || History { spec: SpecVersion::of(&stored), outages: VecDeque::new(), last: problem.clone() };
                self.histories.entry(workload.clone()).or_insert_with(new);
            }
        }

        for (workload, history) in &mut self.histories {
            history.record(current.remove(workload), evaluation.timers.now_ms);
            history.forget_old(evaluation);
            history.report(evaluation);
        }
        self.histories.retain(|_, history| !history.outages.is_empty());
    }
}

/// Whether a workload has a ready pod, and no pod of an earlier spec.
fn is_serving_current_spec(workload: &SharedObject) -> bool {
    let (observed_generation, updated) = if let Some(Deployment { status, .. }) = workload.content::<Deployment>() {
        (status.observed_generation, status.updated_replicas)
    } else if let Some(StatefulSet { status, .. }) = workload.content::<StatefulSet>() {
        (status.observed_generation, status.updated_replicas)
    } else if let Some(DaemonSet { status, .. }) = workload.content::<DaemonSet>() {
        (status.observed_generation, status.updated_number_scheduled)
    } else {
        return false;
    };

    observed_generation >= workload.meta().generation
        && PodCounts::of(workload).is_some_and(|counts| counts.ready > 0 && updated >= counts.present)
}

impl History {
    fn record(&mut self, current: Option<Problem>, now_ms: i64) {
        // The clock was set back.
        self.outages.retain(|outage| outage.end_ms.unwrap_or(outage.start_ms) <= now_ms);
        let Some(problem) = current else {
            if let Some(last) = self.outages.back_mut() {
                last.end_ms.get_or_insert(now_ms);
            }
            return;
        };

        self.last = problem;
        if self.outages.back().is_none_or(|last| last.end_ms.is_some()) {
            self.outages.push_back(Outage { start_ms: now_ms, end_ms: None });
        }
        if self.outages.len() > MAX_OUTAGES {
            self.outages.pop_front();
        }
    }

    fn forget_old(&mut self, evaluation: &mut Evaluation) {
        self.outages.retain(|outage| outage.end_ms.is_none_or(|end_ms| !evaluation.has_passed(end_ms, WINDOW_S)));
        let available_since_ms = self.outages.back().and_then(|last| last.end_ms);
        if available_since_ms.is_some_and(|since_ms| evaluation.has_passed(since_ms, RECOVERY_S)) {
            self.outages.clear();
        }
    }

    /// Reports under the same id as a single outage, so that both are one alert.
    fn report(&self, evaluation: &mut Evaluation) {
        let count = self.outages.len();
        if count < REPEATED_OUTAGES {
            return;
        }

        let Problem { id, cause, command, remedy, .. } = &self.last;
        let cause = format!("it has lost its last ready pod {count} times within {} minutes; {cause}", WINDOW_S / 60);
        let problem = Problem {
            severity: Severity::Critical,
            reason: self.last.reason.clone(),
            remedy: remedy.clone(),
            related: self.last.related.clone(),
            pod: self.last.pod.clone(),
            container: self.last.container.clone(),
            ..Problem::new(ProblemKind::PodNotReady, id.object.clone(), &cause, command.clone())
        };

        let since = self.outages.front().map(|first| Time::from_unix_ms(first.start_ms));
        if evaluation.has_begun(&problem.id) || self.exceeds_downtime(evaluation) {
            evaluation.list(since, problem);
        } else {
            evaluation.report_pending(since, problem);
        }
    }

    fn exceeds_downtime(&self, evaluation: &mut Evaluation) -> bool {
        let now_ms = evaluation.timers.now_ms;
        let downtime_ms: i64 =
            self.outages.iter().map(|outage| outage.end_ms.unwrap_or(now_ms) - outage.start_ms).sum();
        let left_ms = evaluation.time_scale.ms(MAX_DOWNTIME_S) - downtime_ms;
        let is_down = self.outages.back().is_some_and(|last| last.end_ms.is_none());
        if is_down { evaluation.is_due_or_requeue_ms(now_ms + left_ms) } else { left_ms <= 0 }
    }
}
