//! Problem rules for Ingresses, Gateway API routes and Services. The ingress control plane finds their faults, and
//! these rules decide when a fault alerts, and whether it is only the symptom of a workload's problem. All faults
//! of one object share one problem.

use std::collections::{BTreeMap, BTreeSet};

use minipod_decisions::route_fault::{FaultEvidence, RouteFault};
use minipod_proto::{
    Kind,
    v1::{ProblemSubject, Time},
};

use crate::{
    Problem, ProblemId, ProblemKind, ProblemObject, Severity,
    evaluation::{Delay, Evaluation},
    problem::one_line,
};

/// A route may lack ready pods for this long, if no other rule finds anything wrong with its workloads.
const STARTUP_S: i64 = 600;

/// Whether the faults depend on objects of this kind, other than through the routing table.
pub(crate) fn follows(kind: Kind) -> bool {
    matches!(kind, Kind::Ingress | Kind::IngressClass | Kind::Service | Kind::NetworkPolicy | Kind::Custom)
}

/// Applies these rules. They need the results of the rules for workloads and nodes.
pub(crate) fn find(evaluation: &mut Evaluation) {
    let facts = evaluation.facts;
    if facts.routes.is_empty() {
        return;
    }

    let known = WorkloadProblems::read(evaluation);
    let mut unexplained: BTreeMap<ProblemId, Vec<&RouteFault>> = BTreeMap::new();
    for fault in &facts.routes {
        let namespace = evaluation.view.get(Kind::Namespace, &fault.object.namespace);
        if namespace.is_some_and(|namespace| namespace.meta().deletion_timestamp.is_some()) {
            continue;
        }

        let is_own = match fault.evidence {
            FaultEvidence::Configuration => {
                report_misconfigured(evaluation, fault);
                true
            }
            FaultEvidence::NoReadyPod => report_unready(evaluation, fault, &known),
            FaultEvidence::Requests { since, span_s } => report_requests(evaluation, fault, &known, since, span_s),
        };
        if is_own {
            unexplained.entry(problem_of(fault).id).or_default().push(fault);
        }
    }

    for (id, faults) in unexplained.into_iter().filter(|(_, faults)| faults.len() > 1) {
        if let Some(problem) = visible_problem(evaluation, &id) {
            describe_all(problem, faults);
        }
    }
}

fn visible_problem<'a>(evaluation: &'a mut Evaluation, id: &ProblemId) -> Option<&'a mut Problem> {
    let listed = evaluation.found.get_mut(id).and_then(|observation| observation.listed.as_mut());
    listed.or(evaluation.pending.get_mut(id))
}

/// Makes a problem describe several faults. The first gives it the reason and the remedy.
fn describe_all(problem: &mut Problem, mut faults: Vec<&RouteFault>) {
    // A cause may be truncated, and a misconfigured rule may have been dead for long.
    faults.sort_by_key(|fault| fault.evidence == FaultEvidence::Configuration);
    let Some(first) = faults.first() else { return };

    let causes = Vec::from_iter(faults.iter().map(|fault| fault.cause.as_str()));
    problem.cause = one_line(&format!("{} causes: {}", causes.len(), causes.join("; ")));
    problem.count = u32::try_from(causes.len()).unwrap_or(u32::MAX);
    first.reason.clone_into(&mut problem.reason);
    problem.remedy.clone_from(&first.remedy);

    // Silences of all related Services or workloads cover the problem, so these must stand for all its faults.
    problem.related.clear();
    if faults.iter().all(|fault| fault.service.is_some()) {
        problem.relate(faults.iter().filter_map(|fault| fault.service.as_ref()).map(object_of));
    }
    if faults.iter().all(|fault| !fault.workloads.is_empty()) {
        problem.relate(faults.iter().flat_map(|fault| &fault.workloads).map(object_of));
    }
}

/// Whether an earlier fault of the same object has reported the problem, or is waiting to.
fn is_claimed(evaluation: &Evaluation, id: &ProblemId) -> bool {
    evaluation.found.get(id).is_some_and(|observation| observation.delay != Delay::Hidden)
}

/// What the other rules have found.
struct WorkloadProblems {
    /// The lasting and pending problems that may take each workload down: its own, and critical ones of its nodes.
    visible: BTreeMap<ProblemObject, Vec<ProblemId>>,
    /// The objects with any bad state, including new and suppressed ones.
    observed: BTreeSet<ProblemObject>,
}

impl WorkloadProblems {
    fn read(evaluation: &Evaluation) -> WorkloadProblems {
        let mut visible: BTreeMap<ProblemObject, Vec<ProblemId>> = BTreeMap::new();
        for problem in evaluation.visible_problems() {
            // After a rollback, the running pods are not those that failed.
            if problem.id.kind == ProblemKind::ReleaseFailed && problem.severity != Severity::Critical {
                continue;
            }

            let related = if problem.severity == Severity::Critical { &problem.related[..] } else { &[] };
            for object in related.iter().chain([&problem.id.object]) {
                visible.entry(object.clone()).or_default().push(problem.id.clone());
            }
        }

        WorkloadProblems { visible, observed: evaluation.found.keys().map(|id| id.object.clone()).collect() }
    }

    fn behind(&self, fault: &RouteFault) -> Vec<&ProblemId> {
        fault.workloads.iter().filter_map(|workload| self.visible.get(&object_of(workload))).flatten().collect()
    }
}

fn report_misconfigured(evaluation: &mut Evaluation, fault: &RouteFault) {
    let problem = problem_of(fault);
    let start = evaluation.facts.fault_starts.of(&problem.id.object);

    // A fault that predates the server must not look new, so it stays undated until it has certainly lasted.
    let lasts_s = problem.id.kind.lasts_s();
    let start = start.filter(|start| !start.predates_server || evaluation.has_passed(start.seen_at.unix_ms(), lasts_s));
    evaluation.report(start.map(|start| start.seen_at), problem);
}

/// Returns false if another problem explains the fault.
fn report_unready(evaluation: &mut Evaluation, fault: &RouteFault, known: &WorkloadProblems) -> bool {
    let problem = problem_of(fault);
    let causes = known.behind(fault);
    attribute(evaluation, fault, &causes);
    let is_claimed = is_claimed(evaluation, &problem.id);

    let has_only_tolerated_causes = !causes.is_empty() && causes.iter().all(|id| evaluation.is_tolerated(id));
    if has_only_tolerated_causes && problem.id.kind == ProblemKind::RouteFailing {
        if !is_claimed {
            evaluation.report(None, problem);
        }
        return true;
    }
    if !causes.is_empty() || fault.workloads.iter().any(|workload| known.observed.contains(&object_of(workload))) {
        evaluation.hide(problem.id);
        return false;
    }
    if is_claimed {
        return true;
    }

    let since_ms = evaluation.since_ms(&problem.id, None);
    let since = Some(Time::from_unix_ms(since_ms));
    if evaluation.has_passed(since_ms, STARTUP_S) {
        evaluation.report(since, problem);
    } else {
        evaluation.wait(problem.id, since);
    }
    true
}

/// Returns false if another problem explains the fault.
fn report_requests(
    evaluation: &mut Evaluation,
    fault: &RouteFault,
    known: &WorkloadProblems,
    since: Option<Time>,
    span_s: i64,
) -> bool {
    // Only a new failure shows that the fault still exists. One burst during a restart must not alert just because no
    // visitor has come since.
    let problem = problem_of(fault);
    let has_lasted = span_s.saturating_mul(1_000) >= evaluation.time_scale.ms(problem.id.kind.lasts_s());

    // These requests went to ready pods, so a pod that cannot start does not explain them, and neither does one crash.
    let mut causes = known.behind(fault);
    causes.retain(|id| matches!(id.kind, ProblemKind::PodCrashing | ProblemKind::PodOutOfMemory));
    causes.retain(|id| !has_lasted || (evaluation.is_listed(id) && !evaluation.is_tolerated(id)));

    if evaluation.has_begun(&problem.id) || (has_lasted && causes.is_empty()) {
        evaluation.list(since, problem);
    } else if causes.is_empty() {
        if !is_claimed(evaluation, &problem.id) {
            evaluation.wait(problem.id.clone(), since);
        }
        evaluation.report_pending(since, problem);
    } else {
        attribute(evaluation, fault, &causes);
        evaluation.hide(problem.id);
        return false;
    }
    true
}

/// Adds the route and its Service to the problems that explain its fault. These take a site down, so they are critical.
fn attribute(evaluation: &mut Evaluation, fault: &RouteFault, causes: &[&ProblemId]) {
    for id in causes {
        let Some(problem) = visible_problem(evaluation, id) else { continue };

        // The list is bounded, and may be full of pods.
        let others = std::mem::take(&mut problem.related);
        problem.relate([&fault.object].into_iter().chain(&fault.service).map(object_of).chain(others));
        problem.severity = Severity::Critical;
    }
}

fn problem_of(fault: &RouteFault) -> Problem {
    let object = object_of(&fault.object);
    let kind = if object.kind == Kind::Service.name() { ProblemKind::ServiceBroken } else { ProblemKind::RouteFailing };
    let command = object.command("why");

    let mut problem = Problem::new(kind, object, &fault.cause, command);
    problem.reason = fault.reason.to_owned();
    problem.remedy.clone_from(&fault.remedy);
    problem.relate(fault.service.iter().chain(&fault.workloads).map(object_of));
    problem
}

pub(crate) fn object_of(subject: &ProblemSubject) -> ProblemObject {
    ProblemObject { kind: subject.kind.clone(), namespace: subject.namespace.clone(), name: subject.name.clone() }
}
