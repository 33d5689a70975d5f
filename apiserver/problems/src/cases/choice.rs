//! Chooses which *problems* (lasting bad states, as listed by `minictl problems`) to report for a *case*: one
//! workload's pod symptoms, and the bad states found in its status (*findings*). One underlying failure produces one
//! problem, which states the root cause. A problem has *begun* once it has been listed.

use std::collections::BTreeSet;

use minipod_proto::{Kind, v1::Time};

use super::{BLOCKED_S, Case, PodSymptom};
use crate::{
    Problem, ProblemId, ProblemKind, ProblemObject, Severity,
    evaluation::Evaluation,
    findings::{Finding, PodCounts, Relation},
    pods::{self, Symptom},
    problem::{minictl, one_line},
    warnings::Warnings,
};

/// The problem kinds that pod symptoms can become. A pod counts towards the first one whose threshold it has reached.
const OF_PODS: [ProblemKind; 8] = [
    ProblemKind::PodOutOfMemory,
    ProblemKind::PodCrashing,
    ProblemKind::PodImageMissing,
    ProblemKind::PodUnschedulable,
    ProblemKind::PodFailed,
    ProblemKind::PodNotStarting,
    ProblemKind::PodNotReady,
    ProblemKind::PodNotEnding,
];

/// A state that has lasted long enough.
enum Candidate<'a> {
    Found(&'a Finding),
    Pods(ProblemKind, Vec<PodSymptom<'a>>),
}

impl Candidate<'_> {
    fn kind(&self) -> ProblemKind {
        match self {
            Candidate::Found(finding) => finding.problem.id.kind,
            Candidate::Pods(kind, _) => *kind,
        }
    }
}

/// Reports the problems of a case.
pub(super) fn report(subject: &ProblemObject, case: &Case, warnings: &Warnings, evaluation: &mut Evaluation) {
    for finding in case.findings.iter().filter(|finding| finding.relation == Relation::Independent) {
        evaluation.report(finding.since, finding.problem.clone());
    }

    case.findings.iter().for_each(|finding| evaluation.report_early(&finding.problem));
    let chosen = choose(subject, case, evaluation);
    for candidate in &chosen {
        // Pods that a lost node blocked need a moment to recover after it returns.
        let is_cause = matches!(candidate, Candidate::Found(finding) if finding.relation == Relation::Cause);
        if !is_cause && evaluation.may_recover(&id_of(subject, candidate.kind())) {
            continue;
        }

        let (since, mut problem) = match candidate {
            Candidate::Found(finding) => {
                (finding.first_since.or(finding.since), of_finding(finding, case, warnings, evaluation))
            }
            Candidate::Pods(kind, due) => of_pods(id_of(subject, *kind), due, warnings, evaluation),
        };
        if serves_nothing(subject, candidate, evaluation) {
            problem.severity = Severity::Critical;
        }
        evaluation.list(since, problem);
    }

    await_more(subject, case, case.is_explained || !chosen.is_empty(), evaluation);
}

fn id_of(subject: &ProblemObject, kind: ProblemKind) -> ProblemId {
    ProblemId { object: subject.clone(), kind }
}

fn choose<'a>(subject: &ProblemObject, case: &'a Case, evaluation: &mut Evaluation) -> Vec<Candidate<'a>> {
    let mut lasting = |relation| {
        let findings = case.findings.iter().filter(|finding| finding.relation == relation);
        findings
            .filter(|found| has_lasted(found, evaluation) && !may_start(found, case, evaluation))
            .collect::<Vec<_>>()
    };
    let cause = lasting(Relation::Cause).pop();
    let refusal = lasting(Relation::Refusal).pop();
    let effects = if case.is_explained { Vec::new() } else { lasting(Relation::Effect) };
    let of_pods = due_pods(subject, case, evaluation);

    // An effect that was reported first stays, so that the same failure sends no second alert. Its cause describes the
    // pod's state.
    let begun = effects.iter().copied().find(|effect| refusal.is_none() && evaluation.has_begun(&effect.problem.id));
    if let Some(explaining) = cause.or(begun) {
        of_pods.iter().for_each(|hidden| evaluation.hide(id_of(subject, hidden.kind())));
        return vec![Candidate::Found(explaining)];
    }

    let roots: Vec<Candidate> = refusal.map(Candidate::Found).into_iter().chain(of_pods).collect();
    if roots.is_empty() { effects.into_iter().take(1).map(Candidate::Found).collect() } else { roots }
}

/// The pods whose symptoms have lasted long enough, by kind.
fn due_pods<'a>(subject: &ProblemObject, case: &'a Case, evaluation: &mut Evaluation) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    let mut counted = BTreeSet::new();
    let is_crashing = evaluation.has_begun(&id_of(subject, ProblemKind::PodCrashing));
    for kind in OF_PODS.into_iter().filter(|kind| !is_crashing || *kind != ProblemKind::PodOutOfMemory) {
        let has_begun = evaluation.has_begun(&id_of(subject, kind));
        let open = case.symptoms.iter().copied().filter(|found| !counted.contains(found.key));
        let of_kind =
            open.filter(|found| found.symptom.kind() == Some(kind) || (has_begun && found.symptom.fits(kind)));
        let due: Vec<PodSymptom> = of_kind.filter(|found| is_due(*found, has_begun, evaluation)).collect();
        counted.extend(due.iter().map(|found| found.key));
        candidates.extend((!due.is_empty()).then_some(Candidate::Pods(kind, due)));
    }

    candidates
}

/// Whether a symptom has lasted long enough to begin a problem, or to prolong one that `has_begun`.
pub(super) fn is_due(found: PodSymptom, has_begun: bool, evaluation: &mut Evaluation) -> bool {
    let Some(kind) = found.symptom.kind() else { return false };
    match found.symptom {
        Symptom::Fails(streak) => {
            if let Some(end_ms) = streak.end_ms() {
                evaluation.is_due_or_requeue_ms(end_ms);
            }
            let is_loop = streak.is_loop(found.earliest_ms, evaluation.time_scale);
            // Only failures extend a crash loop, so API server downtime cannot make it seem old.
            let is_old = evaluation.was_due(ProblemKind::PodCrashing, streak.since_ms.max(found.earliest_ms));
            let began_ms = evaluation.timers.now_ms - evaluation.time_scale.ms(ProblemKind::PodCrashing.lasts_s());
            has_begun
                || streak.is_severe()
                || (is_loop && (is_old || evaluation.is_due(ProblemKind::PodCrashing, began_ms)))
        }
        // No healthy pod passes through these states.
        Symptom::Waits(_)
            if has_begun && matches!(kind, ProblemKind::PodImageMissing | ProblemKind::PodUnschedulable) =>
        {
            true
        }
        Symptom::Waits(wait) => {
            let since_ms = if has_begun { wait.since_ms } else { wait.since_ms.max(found.earliest_ms) };
            let granted_ms = match kind {
                ProblemKind::PodImageMissing => 0,
                _ if found.is_blocked => evaluation.time_scale.ms(BLOCKED_S) - evaluation.time_scale.ms(kind.lasts_s()),
                _ => wait.granted_s.saturating_mul(1_000),
            };
            evaluation.is_due(kind, since_ms.saturating_add(granted_ms))
        }
    }
}

fn has_lasted(finding: &Finding, evaluation: &mut Evaluation) -> bool {
    let id = &finding.problem.id;
    evaluation.has_begun(id) || evaluation.is_due(id.kind, evaluation.since_ms(id, finding.since))
}

/// Whether a workload without a ready pod has one that is still within its startup allowance. Newer pods do not count,
/// or a workload whose pods are evicted again and again would never have a problem.
fn may_start(finding: &Finding, case: &Case, evaluation: &Evaluation) -> bool {
    let id = &finding.problem.id;
    let oldest_ms =
        evaluation.since_ms(id, finding.since).saturating_add(evaluation.time_scale.ms(id.kind.lasts_s()) / 2);
    let starts = |found: &PodSymptom| {
        matches!(found.symptom, Symptom::Waits(wait) if !wait.has_failed) && found.pod.created_ms <= oldest_ms
    };
    id.kind == ProblemKind::NoReadyPod && !evaluation.has_begun(id) && case.symptoms.iter().any(starts)
}

/// Records the states that may become problems, and keeps problems open whose resolution is uncertain.
fn await_more(subject: &ProblemObject, case: &Case, is_explained: bool, evaluation: &mut Evaluation) {
    for finding in
        case.findings.iter().filter(|finding| !matches!(finding.relation, Relation::Independent | Relation::OfNode))
    {
        let is_attributed_elsewhere =
            is_explained || (has_lasted(finding, evaluation) && may_start(finding, case, evaluation));
        match finding.relation == Relation::Effect && is_attributed_elsewhere {
            true => evaluation.hide(finding.problem.id.clone()),
            false => evaluation.wait(finding.problem.id.clone(), finding.since),
        }
    }

    let may_be_loop = |found: &PodSymptom| matches!(found.symptom, Symptom::Fails(streak) if streak.may_be_older);
    if !is_explained && case.symptoms.iter().any(may_be_loop) {
        evaluation.wait(id_of(subject, ProblemKind::PodCrashing), None);
    }

    for kind in OF_PODS {
        let id = id_of(subject, kind);
        // A pod that replaced a failing one may take a long time to show the same failure.
        let replaced_until_ms = evaluation.lingers_until_ms(&id);
        let is_open = |found: &PodSymptom| {
            matches!(found.symptom, Symptom::Waits(wait) if wait.kind.is_some())
                && replaced_until_ms.is_some_and(|until_ms| found.pod.created_ms <= until_ms)
        };
        if (!is_explained && case.symptoms.iter().any(is_open))
            || case.attributed_elsewhere.iter().any(|symptom| symptom.fits(kind))
        {
            evaluation.hide(id.clone());
        }
        if case.symptoms.iter().any(|found| found.symptom.fits(kind)) {
            evaluation.mark_uncertain(id);
        }
    }
}

/// A pod's failure cause, its name, and the container whose log may show more. `None` if the pod is gone.
fn read_pod(found: &PodSymptom, warnings: &Warnings, evaluation: &Evaluation) -> Option<(String, String, String)> {
    let stored = evaluation.view.get(Kind::Pod, found.key)?;
    let warning = warnings.message(&stored.meta().namespace, &found.pod.uid);
    let (cause, container) = pods::describe(stored.as_pod()?, found.symptom, warning, evaluation.view);
    Some((cause, stored.meta().name.clone(), container))
}

fn of_pods(id: ProblemId, due: &[PodSymptom], warnings: &Warnings, evaluation: &Evaluation) -> (Option<Time>, Problem) {
    let since_ms = |found: &PodSymptom| match found.symptom {
        Symptom::Waits(wait) => wait.since_ms.max(found.earliest_ms),
        Symptom::Fails(streak) => streak.since_ms,
    };

    let mut problem = Problem::new(id.kind, id.object.clone(), "its pod has just gone", id.object.command("why"));
    // The symptoms of one pod are adjacent.
    let pods: Vec<&PodSymptom> = due.chunk_by(|left, right| left.key == right.key).map(|of_pod| &of_pod[0]).collect();
    problem.count = pods.len() as u32;
    let shown = due.iter().find_map(|found| Some((found, read_pod(found, warnings, evaluation)?)));

    if let Some((found, (cause, pod, container))) = shown {
        let namespace = &found.pod.owner.namespace;
        problem.cause = one_line(&cause);
        problem.command = match found.symptom {
            Symptom::Fails(streak) if streak.has_exited_by_itself => {
                minictl(&["logs", &pod, "-c", &container, "-p"], namespace)
            }
            _ => minictl(&["why", &format!("pod/{pod}")], namespace),
        };
        if !container.is_empty() && *namespace == id.object.namespace {
            (problem.pod, problem.container) = (pod, container);
        }
    }

    for found in pods.iter().filter(|_| id.object.namespace.is_empty()) {
        *problem.affected_pods.entry(found.pod.owner.namespace.clone()).or_default() += 1;
    }
    (due.iter().map(since_ms).min().map(Time::from_unix_ms), problem)
}

/// Adds what the newest failing pod shows, if the finding itself says only that pods have failed or are missing.
fn of_finding(finding: &Finding, case: &Case, warnings: &Warnings, evaluation: &Evaluation) -> Problem {
    let mut problem = finding.problem.clone();
    let is_of_job = problem.id.kind == ProblemKind::JobFailed;
    let rank = |found: &&PodSymptom| {
        let has_failed = !matches!(found.symptom, Symptom::Waits(wait) if !wait.has_failed);
        (has_failed, found.pod.created_ms)
    };

    // A pod that is younger than the failure belongs to a later run. A Job's timestamps have a resolution of one
    // second.
    let is_of_run =
        |found: &&PodSymptom| finding.since.is_some_and(|time| found.pod.created_ms / 1_000 <= time.seconds);
    let telling = case.symptoms.iter().filter(|found| !is_of_job || is_of_run(found)).max_by_key(rank);
    if let Some(found) = telling.filter(|_| is_of_job || finding.relation == Relation::Effect)
        && let Some((cause, pod, container)) = read_pod(found, warnings, evaluation)
    {
        problem.cause = one_line(&format!("{}; {cause}", problem.cause));
        if is_of_job && matches!(found.symptom, Symptom::Waits(wait) if wait.has_failed) {
            problem.command = match container.is_empty() {
                true => minictl(&["why", &format!("pod/{pod}")], &found.pod.owner.namespace),
                false => minictl(&["logs", &pod, "-c", &container], &found.pod.owner.namespace),
            };
        }

        if !container.is_empty() {
            (problem.pod, problem.container) = (pod, container);
        }
    }

    problem
}

/// A crashing pod without a probe is ready for a moment after each start, so the count of ready pods is not enough.
fn serves_nothing(subject: &ProblemObject, chosen: &Candidate, evaluation: &Evaluation) -> bool {
    let Some(counts) = subject.get(evaluation.view).and_then(|stored| PodCounts::of(&stored)) else { return false };
    let Candidate::Pods(ProblemKind::PodCrashing | ProblemKind::PodOutOfMemory, due) = chosen else {
        return counts.is_down();
    };
    let is_loop =
        |symptom| matches!(symptom, Symptom::Fails(streak) if streak.is_loop(i64::MIN, evaluation.time_scale));
    let looping: BTreeSet<&str> = due.iter().filter(|found| is_loop(found.symptom)).map(|found| found.key).collect();
    !looping.is_empty() && (counts.is_down() || looping.len() as i64 >= counts.present)
}
