//! Groups each workload's pod symptoms and *findings* (bad states in its status) into a *case*, and sets aside those
//! that a node, a PVC or the scheduler explains. `choice.rs` turns the rest into *problems*,
//! the lasting failures that `minictl problems` lists.

mod choice;
mod cron_runs;
mod description;
mod outages;
mod pending;
mod silenced_nodes;

use std::collections::BTreeMap;

use minipod_api_types::{ClusterView, CronJob, Job, SharedObject};
use minipod_decisions::{consumers, jobs};
use minipod_proto::{
    Kind, Resource, claims, templates,
    v1::{Pod, Time},
};

use crate::{
    Problem, ProblemKind, ProblemObject,
    availability::Availability,
    evaluation::Evaluation,
    findings::{Finding, PodCounts, Relation},
    nodes::{self, Impact, SuspectNodes},
    pods::{self, SuspectPod, Symptom, Wait},
    tracker::Suspects,
    warnings::Warnings,
};

/// An evaluation reads at most this many waiting pods per workload. The others are treated like the last one read.
const MAX_READ_PODS: usize = 16;

/// A pod that cannot start until somebody acts is a problem after this time.
const BLOCKED_S: i64 = 180;

/// A symptom, and the pod that has it.
#[derive(Clone, Copy)]
struct PodSymptom<'a> {
    key: &'a str,
    pod: &'a SuspectPod,
    symptom: Symptom<'a>,
    /// When the pod's node became ready. Earlier time does not count against the pod.
    earliest_ms: i64,
    /// Whether the pod cannot start until somebody acts.
    is_blocked: bool,
    /// Whether the pod lacks an object that it needs, or its node reports an error.
    has_start_error: bool,
    /// Whether the pod's workload has served, and now has no ready pod.
    is_outage: bool,
}

impl<'a> PodSymptom<'a> {
    fn new(key: &'a str, pod: &'a SuspectPod, symptom: Symptom<'a>, earliest_ms: i64) -> PodSymptom<'a> {
        PodSymptom { key, pod, symptom, earliest_ms, is_blocked: false, has_start_error: false, is_outage: false }
    }

    fn wait(&self) -> Option<&'a Wait> {
        match self.symptom {
            Symptom::Waits(wait) => Some(wait),
            Symptom::Fails(_) => None,
        }
    }

    fn since_ms(&self) -> i64 {
        match self.symptom {
            Symptom::Waits(wait) => wait.since_ms.max(self.earliest_ms),
            Symptom::Fails(streak) => streak.since_ms,
        }
    }

    fn pod_object(&self) -> ProblemObject {
        let (namespace, name) = self.key.split_once('/').unwrap_or_default();
        ProblemObject::named(Kind::Pod, namespace, name)
    }
}

/// Everything known about the failures of one workload, Sidecar or other object.
#[derive(Default)]
struct Case<'a> {
    symptoms: Vec<PodSymptom<'a>>,
    /// The symptoms that belong to the problem of a node, a PVC or the scheduler.
    attributed_elsewhere: Vec<Symptom<'a>>,
    findings: Vec<Finding>,
    /// An unready node that runs one of the workload's pods.
    unready_node: Option<&'a str>,
    /// Whether another problem explains why the workload is down.
    is_explained: bool,
}

/// The problem that keeps a pod from starting.
#[derive(Clone)]
enum Blocker {
    Node(String),
    LostClaim,
}

/// Applies the rules for pods, workloads and nodes.
pub(crate) fn find<'a>(
    suspects: &'a Suspects,
    availability: &mut Availability,
    view: &'a dyn ClusterView,
    evaluation: &mut Evaluation,
) {
    let mut nodes = SuspectNodes::read(&suspects.nodes, view);
    let mut cases = collect_pods(suspects, &mut nodes, evaluation);
    for finding in suspects.findings.values().flatten().cloned().chain(refusals(suspects, evaluation)) {
        cases.entry(finding.problem.id.object.clone()).or_default().findings.push(finding);
    }

    let mut outages: BTreeMap<ProblemObject, Problem> = BTreeMap::new();
    let mut hidden_outages = Vec::new();
    for (subject, mut case) in cases {
        let namespace = view.get(Kind::Namespace, &subject.namespace);
        if namespace.is_some_and(|namespace| namespace.meta().deletion_timestamp.is_some()) {
            continue;
        }
        if evaluation.is_first {
            case.guess_starts(&subject, evaluation);
        }

        case.drop_old_runs(&subject, evaluation);
        case.find_blocked(&suspects.warnings, evaluation);
        case.attribute_refusal(&subject, &mut nodes, evaluation);
        case.mark_outage(&subject, availability);
        case.attribute_waits(&subject, &mut nodes, evaluation);
        case.attribute_wake(&subject, &mut nodes, view);
        choice::report(&subject, &case, &suspects.warnings, evaluation);
        case.report_failed_replacements(&subject, &suspects.warnings, evaluation);
        hidden_outages.extend(silenced_nodes::hidden_outage(&case));
        if let Some(outage) = case.readiness_outage(&subject, &suspects.warnings, evaluation) {
            outages.insert(subject, outage);
        }
    }

    availability.find(outages, evaluation);
    cron_runs::hold_failed_runs(evaluation);
    nodes.report(evaluation);
    silenced_nodes::report(hidden_outages, &nodes, evaluation);
}

/// Sorts the symptoms of pods into cases, and reports any scheduler problem.
fn collect_pods<'a>(
    suspects: &'a Suspects,
    nodes: &mut SuspectNodes<'a>,
    evaluation: &mut Evaluation,
) -> BTreeMap<ProblemObject, Case<'a>> {
    let mut cases: BTreeMap<ProblemObject, Case> = BTreeMap::new();
    let mut tops: BTreeMap<&ProblemObject, ProblemObject> = BTreeMap::new();
    let mut unseen = Impact::default();
    let mut unseen_since_ms = None::<i64>;
    for (key, pod) in &suspects.pods {
        let top = &*tops.entry(&pod.owner).or_insert_with(|| top_of(&pod.owner, evaluation.view));
        let ready_since_ms = if pod.node.is_empty() { Some(i64::MIN) } else { nodes.ready_since_ms(&pod.node) };
        let earliest_ms =
            ready_since_ms.map(|since_ms| if evaluation.timers.is_ahead(since_ms) { i64::MIN } else { since_ms });
        for symptom in pod.symptoms() {
            let case = cases.entry(symptom.sidecar().unwrap_or(top).clone()).or_default();
            match (symptom, earliest_ms) {
                (Symptom::Waits(wait), _) if wait.kind == Some(ProblemKind::NoScheduler) => {
                    unseen.add(top);
                    unseen_since_ms = Some(unseen_since_ms.map_or(wait.since_ms, |ms| ms.min(wait.since_ms)));
                    case.attribute_elsewhere(symptom);
                }
                (Symptom::Waits(wait), None) if wait.has_failed => {
                    case.symptoms.push(PodSymptom::new(key, pod, symptom, i64::MIN));
                }
                (Symptom::Waits(_), None) => {
                    nodes.add_impact(&pod.node, top);
                    case.unready_node = Some(&pod.node);
                    case.attribute_elsewhere(symptom);
                }
                (Symptom::Fails(_), None) => case.attributed_elsewhere.push(symptom),
                (_, Some(earliest_ms)) => {
                    case.symptoms.push(PodSymptom::new(key, pod, symptom, earliest_ms));
                }
            }
        }
    }

    nodes::report_scheduler(&unseen, unseen_since_ms, evaluation);
    cases
}

/// The Deployment of a ReplicaSet, the CronJob of a Job, or else the object itself.
fn top_of(owner: &ProblemObject, view: &dyn ClusterView) -> ProblemObject {
    let may_have_parent = [Kind::ReplicaSet, Kind::Job].iter().any(|kind| kind.name() == owner.kind);
    let stored = may_have_parent.then(|| owner.get(view)).flatten();
    stored.and_then(|stored| owner.parent(stored.meta())).unwrap_or_else(|| owner.clone())
}

/// The findings of the workloads that lack pods, and whose pod creations were recently rejected.
fn refusals(suspects: &Suspects, evaluation: &mut Evaluation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (uid, warning) in suspects.warnings.refusals() {
        if !evaluation.is_due_or_requeue_ms(warning.end_ms())
            && warning.object.get(evaluation.view).is_some_and(|stored| stored.meta().uid == uid && lacks_pods(&stored))
        {
            let since = Some(Time::from_unix_ms(warning.since_ms));
            findings.push(Finding::of_refusal(top_of(&warning.object, evaluation.view), &warning.message, since));
        }
    }

    findings
}

fn lacks_pods(workload: &SharedObject) -> bool {
    // A quota is a common way to throttle a large Job, which still makes progress.
    if let Some(job) = workload.content::<Job>() {
        return job.status.active == 0 && !job.spec.suspend() && jobs::outcome(&job.status).is_none();
    }
    workload.content::<CronJob>().is_some_and(|cron| !cron.spec.suspend && cron.status.active.is_empty())
        || PodCounts::of(workload).is_some_and(|counts| counts.present < counts.wanted)
}

impl<'a> Case<'a> {
    fn attribute_elsewhere(&mut self, symptom: Symptom<'a>) {
        self.attributed_elsewhere.push(symptom);
        self.is_explained = true;
    }

    /// Estimates the start of findings that have no stored one. Later evaluations need no estimate, because they see a
    /// finding appear.
    fn guess_starts(&mut self, subject: &ProblemObject, evaluation: &Evaluation) {
        let waits = self.symptoms.iter().filter_map(|found| match found.symptom {
            Symptom::Waits(wait) if !wait.has_failed => Some((wait.since_ms, found.earliest_ms)),
            _ => None,
        });
        let (waits_since_ms, nodes_ready_ms): (Vec<i64>, Vec<i64>) = waits.unzip();

        // A workload whose machines were off overnight gets its full grace period again.
        let started_ms = if evaluation.facts.is_mere_restart { i64::MIN } else { evaluation.timers.steady_since_ms };
        let earliest_ms = nodes_ready_ms.into_iter().fold(started_ms, i64::max);
        for finding in self.findings.iter_mut().filter(|finding| finding.since.is_none()) {
            let recent_from_ms = evaluation.timers.now_ms - evaluation.time_scale.ms(finding.problem.id.kind.lasts_s());
            let created_lately_ms = || {
                let created_ms = subject.get(evaluation.view)?.meta().creation_timestamp?.unix_ms();
                (created_ms > recent_from_ms).then_some(created_ms)
            };
            let of_status_ms = finding.likely_since.map(|time| time.unix_ms());
            let guess_ms = of_status_ms.or(waits_since_ms.iter().copied().min()).or_else(created_lately_ms);
            finding.since = guess_ms.map(|guess_ms| Time::from_unix_ms(guess_ms.max(earliest_ms)));
        }
    }

    /// Marks the pods that do not start because of an error.
    fn find_blocked(&mut self, warnings: &Warnings, evaluation: &Evaluation) {
        let mut is_blocked = false;
        let mut has_start_error = false;
        let waiting = self.symptoms.iter_mut().filter(|found| found.symptom.fits(ProblemKind::PodNotStarting));
        for (index, found) in waiting.enumerate() {
            let Some(wait) = found.wait() else { continue };
            if index < MAX_READ_PODS {
                let stored = evaluation.view.get(Kind::Pod, found.key);
                let pod = stored.as_ref().and_then(|stored| stored.as_pod());
                let warning = warnings.message(&found.pod.owner.namespace, &found.pod.uid);
                is_blocked = pod.is_some_and(|pod| pods::is_blocked(pod, wait, evaluation.view));
                has_start_error = pod.is_some_and(|pod| pods::is_fault(pod, wait, warning, evaluation.view));
            }

            found.is_blocked = is_blocked;
            found.has_start_error = has_start_error;
        }
    }

    /// Attributes rejected pods to the unready node in their `nodeName`, whose taint keeps them away.
    fn attribute_refusal(&mut self, subject: &ProblemObject, nodes: &mut SuspectNodes, evaluation: &mut Evaluation) {
        if !self.findings.iter().any(|finding| finding.relation == Relation::Refusal) {
            return;
        }

        let template = subject.get(evaluation.view).and_then(|stored| templates::pod_of(&stored));
        let Some(name) = template.as_ref().and_then(|pod| pod.node_name()) else { return };
        let stored = evaluation.view.get(Kind::Node, name);
        if stored.as_ref().and_then(|stored| stored.as_node()).is_none_or(|node| node.is_ready()) {
            return;
        }

        for refusal in self.findings.extract_if(.., |finding| finding.relation == Relation::Refusal) {
            evaluation.hide(refusal.problem.id);
        }
        if self.unready_node.is_none() {
            nodes.add_impact(name, subject);
        }
        self.is_explained = true;
    }

    /// Sets aside the pods that wait only because of a node or a lost PVC.
    fn attribute_waits(&mut self, subject: &ProblemObject, nodes: &mut SuspectNodes, evaluation: &mut Evaluation) {
        let mut read = 0;
        let mut blocker = None;
        let has_out_of_service_node = nodes.has_out_of_service();
        for waiting in std::mem::take(&mut self.symptoms) {
            let kinds = [ProblemKind::PodUnschedulable, ProblemKind::PodNotStarting];
            // The first alert about a node must list the pods that wait for it, however new they are.
            let may_need_node = has_out_of_service_node && waiting.symptom.fits(ProblemKind::PodUnschedulable);
            let may_have_blocker = kinds.iter().any(|kind| waiting.symptom.fits(*kind));
            if !(may_need_node || (may_have_blocker && choice::is_due(waiting, false, evaluation))) {
                self.symptoms.push(waiting);
                continue;
            }

            if read < MAX_READ_PODS {
                read += 1;
                let stored = evaluation.view.get(Kind::Pod, waiting.key);
                blocker = stored.and_then(|stored| self.blocker(subject, stored.as_pod()?, nodes, evaluation.view));
            }

            match &blocker {
                Some(blocker) => {
                    blocker.add_impact(subject, nodes);
                    self.attribute_elsewhere(waiting.symptom);
                }
                None => self.symptoms.push(waiting),
            }
        }
    }

    /// Attributes a scaled-to-zero workload's inability to wake to the lost node that has its data, although it has no
    /// pod there.
    fn attribute_wake(&mut self, subject: &ProblemObject, nodes: &mut SuspectNodes, view: &dyn ClusterView) {
        let cannot_wake = self.findings.iter().any(|finding| finding.problem.id.kind == ProblemKind::CannotWake);
        if cannot_wake
            && !self.is_explained
            && let Some(stand_in) = subject.get(view).and_then(|stored| consumers::first_pod_of(&stored, view))
            && let Some(blocker) = self.blocker(subject, &stand_in, nodes, view)
        {
            blocker.add_impact(subject, nodes);
            self.is_explained = true;
        }
    }

    fn blocker(
        &self,
        subject: &ProblemObject,
        pod: &Pod,
        nodes: &SuspectNodes,
        view: &dyn ClusterView,
    ) -> Option<Blocker> {
        let needs_node = pod.node_name().is_none();
        for name in claims::all_of_pod(pod) {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            let Some(claim) = stored.as_ref().and_then(|stored| stored.as_claim()) else { continue };
            if claim.is_lost() {
                return Some(Blocker::LostClaim);
            }
            if let Some(node) = claim.node().filter(|node| needs_node && nodes.is_out_of_service(node)) {
                return Some(Blocker::Node(node.to_owned()));
            }
        }

        // The pod replaces one on an unready node, and the other nodes have no capacity for it.
        let replaced =
            self.unready_node.filter(|node| subject.kind != Kind::DaemonSet.name() && nodes.is_out_of_service(node));
        needs_node.then(|| nodes.only_matching_node(pod).or(replaced.map(str::to_owned)))?.map(Blocker::Node)
    }
}

impl Blocker {
    fn add_impact(&self, workload: &ProblemObject, nodes: &mut SuspectNodes) {
        if let Blocker::Node(node) = self {
            nodes.add_impact(node, workload);
        }
    }
}
