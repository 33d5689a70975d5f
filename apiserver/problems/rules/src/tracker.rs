//! Keeps the list of problems (lasting bad states) up to date. An evaluation reads only the *suspects*: the objects
//! that may have a problem.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_clock::Timers;
use minipod_proto::{
    Kind,
    annotation_record::RecordType,
    v1::{self, Object, ObjectMeta, Time, object},
};

use crate::{
    ClusterFacts, Problem, ProblemId, TimeScale,
    availability::Availability,
    blocked_ports, cases, data, dependencies,
    evaluation::{Delay, Evaluation, Observation, SETTLE_S},
    findings::{self, Finding},
    nodes,
    notices::Notices,
    pods::SuspectPod,
    records::UnreadableRecords,
    routes,
    schedules::Schedules,
    silences,
    warnings::Warnings,
};

/// A new tracker needs at most this long to observe the failures or waits that its predecessor had seen.
const WARM_UP_S: i64 = 900;

/// The result of one evaluation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProblemReport {
    /// The critical problems come first, and within a severity the oldest.
    pub problems: Vec<Problem>,
    /// The failures that exist now, but have not lasted long enough to be in `problems`. The order is the same.
    pub pending: Vec<Problem>,
    /// Early reports: failures of certain kinds that are too recent to be problems, for objects without a problem.
    /// Their `since` is not set.
    pub early_reports: Vec<Problem>,
    /// Recent successes, for alert targets only.
    pub notices: Vec<v1::Problem>,
    /// The states that have not lasted long enough, have only just cleared, or that another problem hides. If such a
    /// state was a problem before, perhaps on another API server, then that problem is not resolved. The list is
    /// sorted.
    pub unconfirmed: Vec<ProblemId>,
    /// The unconfirmed states that were there at the tracker's first evaluation, and whose start no object records. They
    /// may have lasted for weeks.
    pub unproven: Vec<ProblemId>,
    /// False for some minutes after the API server starts or its clock jumps. Stored states may be stale then.
    pub is_settled: bool,
    /// Whether a state is withheld from the list only because `is_settled` is false.
    pub holds_back: bool,
    /// When the list may change even if none of its inputs does.
    pub reevaluate_at: Option<Time>,
}

/// The objects that may have a problem, by their keys. A healthy cluster has almost none.
#[derive(Default)]
pub(crate) struct Suspects {
    pub pods: BTreeMap<String, SuspectPod>,
    pub nodes: BTreeSet<String>,
    pub findings: BTreeMap<(Kind, String), Vec<Finding>>,
    pub warnings: Warnings,
}

/// Derives problems from cluster changes.
pub struct ProblemTracker {
    time_scale: TimeScale,
    suspects: Suspects,
    availability: Availability,
    schedules: Schedules,
    notices: Notices,
    unreadable_records: UnreadableRecords,
    observations: BTreeMap<ProblemId, Observation>,
    first_evaluation_ms: i64,
}

impl ProblemTracker {
    /// A tracker that knows no object yet.
    #[must_use]
    pub fn new(time_scale: TimeScale) -> ProblemTracker {
        ProblemTracker {
            time_scale,
            suspects: Suspects::default(),
            availability: Availability::default(),
            schedules: Schedules::default(),
            notices: Notices::default(),
            unreadable_records: UnreadableRecords::default(),
            observations: BTreeMap::new(),
            first_evaluation_ms: i64::MAX,
        }
    }

    /// Whether [`ProblemTracker::note`] needs the objects of this kind.
    #[must_use]
    pub fn notes(kind: Kind) -> bool {
        matches!(kind, Kind::Pod | Kind::Node | Kind::Event) || findings::KINDS.contains(&kind)
    }

    /// Whether a change to an object of this kind requires a new evaluation.
    #[must_use]
    pub fn follows(kind: Kind) -> bool {
        ProblemTracker::notes(kind)
            || kind == Kind::PersistentVolumeClaim
            || data::follows(kind)
            || routes::follows(kind)
            || silences::follows(kind)
            || dependencies::KINDS.contains(&kind)
    }

    /// Records the latest state of an object; `None` if the object is gone. The caller may skip states in between.
    pub fn note(&mut self, kind: Kind, key: &str, object: Option<&Object>) {
        let Suspects { pods, nodes, findings, warnings } = &mut self.suspects;
        match kind {
            Kind::Pod => {
                let before = pods.remove(key);
                let suspect = object.and_then(|object| SuspectPod::of(object.as_pod()?, before, self.time_scale));
                pods.extend(suspect.map(|suspect| (key.to_owned(), suspect)));
            }
            Kind::Node => {
                nodes.remove(key);
                nodes.extend(object.and_then(Object::as_node).is_some_and(nodes::is_suspect).then(|| key.to_owned()));
            }
            Kind::Event => {
                if let Some(object::Kind::Event(event)) = object.and_then(|object| object.kind.as_ref()) {
                    warnings.note(event);
                }
            }
            _ if findings::KINDS.contains(&kind) => {
                self.notices.note(kind, key, object);
                let object = object.cloned().map(SharedObject::from);
                match kind {
                    Kind::CronJob => self.schedules.note(key, object.as_ref()),
                    _ => self.availability.note(kind, key, object.as_ref()),
                }

                let key = (kind, key.to_owned());
                findings.remove(&key);
                let found = object.map(|object| findings::of(kind, &object)).filter(|found| !found.is_empty());
                findings.extend(found.map(|found| (key, found)));
            }
            _ => {}
        }
    }

    /// Checks one record of a changed object. The caller may skip objects that lack the annotation.
    pub fn note_record(&mut self, record: RecordType, key: &str, meta: &ObjectMeta) {
        self.unreadable_records.note(record, key, meta);
    }

    /// Forgets the suspect objects that are gone. After missing changes, the caller calls this and then passes all
    /// existing objects to `note`.
    pub fn forget_missing(&mut self, exists: impl Fn(Kind, &str) -> bool) {
        self.suspects.pods.retain(|key, _| exists(Kind::Pod, key));
        self.suspects.nodes.retain(|key| exists(Kind::Node, key));
        self.suspects.findings.retain(|(kind, key), _| exists(*kind, key));
        self.availability.forget_missing(&exists);
        self.schedules.forget_missing(&exists);
    }

    /// Applies the rules.
    pub fn evaluate(&mut self, view: &dyn ClusterView, facts: &ClusterFacts, timers: Timers) -> ProblemReport {
        let Suspects { pods, warnings, .. } = &mut self.suspects;
        let is_first = self.first_evaluation_ms == i64::MAX;
        pods.retain(|_, pod| pod.refresh(timers, is_first));
        warnings.forget_old(timers, |pod| pods.contains_key(&pod.key()));
        self.first_evaluation_ms = self.first_evaluation_ms.min(timers.now_ms);

        let now = Time::from_unix_ms(timers.now_ms);
        let time_scale = self.time_scale;
        let before = &self.observations;
        let warm_up_until_ms = self.first_evaluation_ms + time_scale.ms(WARM_UP_S);
        let is_warming_up = timers.now_ms < warm_up_until_ms;
        let found = BTreeMap::new();
        let holds_back = false;
        let next_ms = None;
        let early_reports = BTreeMap::new();
        let mut evaluation = Evaluation {
            view,
            facts,
            now,
            timers,
            time_scale,
            is_warming_up,
            is_first,
            holds_back,
            before,
            found,
            pending: BTreeMap::new(),
            early_reports,
            next_ms,
        };
        cases::find(&self.suspects, &mut self.availability, view, &mut evaluation);
        self.schedules.find(&mut evaluation);
        dependencies::find(&mut evaluation);
        blocked_ports::find(&mut evaluation);
        data::find(&mut evaluation);
        routes::find(&mut evaluation);
        self.unreadable_records.find(&mut evaluation);
        let notices = self.notices.current(&mut evaluation);
        evaluation.linger();
        if evaluation.found.values().any(|found| !found.has_begun) {
            evaluation.is_due_or_requeue_ms(warm_up_until_ms);
        }
        let is_settled = evaluation.is_due_or_requeue_ms(timers.steady_since_ms + time_scale.ms(SETTLE_S));
        let holds_back = evaluation.holds_back;
        let reevaluate_at = evaluation.next_ms.map(Time::from_unix_ms);
        let mut pending = Vec::from_iter(std::mem::take(&mut evaluation.pending).into_values());
        pending.retain(|problem| !evaluation.is_listed(&problem.id));
        pending.sort_by_key(|problem| (problem.severity, problem.since.unix_ms()));
        let early = evaluation.early_reports;
        self.observations = evaluation.found;

        let mut problems: Vec<Problem> = self.observations.values().filter_map(|found| found.listed.clone()).collect();
        problems.sort_by_key(|problem| (problem.severity, problem.since.unix_ms()));
        let listed = BTreeSet::from_iter(problems.iter().map(|problem| &problem.id.object));
        let early_reports = early.into_values().filter(|fault| !listed.contains(&fault.id.object)).collect();
        let unconfirmed =
            self.observations.iter().filter(|(_, found)| found.listed.is_none()).map(|(id, _)| id.clone());
        let undated = self.observations.iter().filter(|(_, found)| found.delay == Delay::Undated && !found.has_begun);
        let unproven =
            undated.filter(|(_, found)| found.since_ms <= self.first_evaluation_ms).map(|(id, _)| id.clone());
        let mut report = ProblemReport {
            problems,
            pending,
            early_reports,
            notices,
            unconfirmed: unconfirmed.collect(),
            unproven: unproven.collect(),
            is_settled,
            holds_back,
            reevaluate_at,
        };
        silences::apply(&mut report, view, timers.now_ms);
        report
    }
}
