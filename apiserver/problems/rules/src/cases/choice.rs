//! Chooses which *problems* (lasting bad states, as listed by `minictl problems`) to report for a *case*: one
//! workload's pod symptoms, and the bad states found in its status (*findings*). One underlying failure produces one
//! problem, which states the root cause. A problem has *begun* once it has been listed.

use std::collections::BTreeSet;

use super::{BLOCKED_S, Case, PodSymptom, description::describe, pending};
use crate::{
    ProblemId, ProblemKind, ProblemObject,
    evaluation::Evaluation,
    findings::{Finding, PodCounts, Relation},
    pods::Symptom,
    warnings::Warnings,
};

/// The threshold for a workload that has served, and has lost its last ready pod.
const OUTAGE_S: i64 = 120;

/// The problem kinds that pod symptoms can become. A pod counts towards the first one whose threshold it has reached.
pub(super) const OF_PODS: [ProblemKind; 8] = [
    ProblemKind::PodOutOfMemory,
    ProblemKind::PodCrashing,
    ProblemKind::PodImageMissing,
    ProblemKind::PodUnschedulable,
    ProblemKind::PodFailed,
    ProblemKind::PodNotStarting,
    ProblemKind::PodNotReady,
    ProblemKind::PodNotEnding,
];

/// A state to report.
pub(super) enum Candidate<'a> {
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
    let mut chosen = choose(subject, case, evaluation);
    let outage = unreported_outage(subject, case, &chosen, evaluation);
    chosen.extend(outage.filter(|found| has_lasted(found, evaluation)).map(Candidate::Found));

    for candidate in &chosen {
        // Pods that a lost node blocked need a moment to recover after it returns.
        let is_cause = matches!(candidate, Candidate::Found(finding) if finding.relation == Relation::Cause);
        let (since, problem) = describe(subject, case, candidate, warnings, evaluation);
        if !is_cause && evaluation.may_recover(&problem.id) {
            evaluation.report_pending(since, problem);
        } else {
            evaluation.list(since, problem);
        }
    }

    for candidate in pending::choose(subject, case, &chosen, evaluation) {
        let (since, problem) = describe(subject, case, &candidate, warnings, evaluation);
        evaluation.report_pending(since, problem);
    }

    await_more(subject, case, case.is_explained || (!chosen.is_empty() && outage.is_none()), evaluation);
}

/// The finding that a workload has no ready pod, if only tolerated problems would stand for it. The failure of a
/// workload's only pod is that same outage, so its silence covers it.
fn unreported_outage<'a>(
    subject: &ProblemObject,
    case: &'a Case,
    chosen: &[Candidate],
    evaluation: &Evaluation,
) -> Option<&'a Finding> {
    let outage = case.findings.iter().find(|finding| finding.problem.id.kind == ProblemKind::NoReadyPod)?;
    let is_tolerated = |kind| kind != ProblemKind::NoReadyPod && evaluation.is_tolerated(&id_of(subject, kind));
    if case.is_explained || chosen.is_empty() || !chosen.iter().map(Candidate::kind).all(is_tolerated) {
        return None;
    }

    let counts = PodCounts::of(&subject.get(evaluation.view)?)?;
    (counts.wanted > 1 || chosen.iter().any(|candidate| matches!(candidate, Candidate::Found(_)))).then_some(outage)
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
    let cause =
        lasting(Relation::Cause).into_iter().max_by_key(|cause| cause.problem.id.kind == ProblemKind::JobFailed);
    let refusal = lasting(Relation::Refusal).pop();
    let effects = if case.is_explained { Vec::new() } else { lasting(Relation::Effect) };
    let of_pods = due_pods(subject, case, evaluation);

    // An effect that was reported first stays, so that the same failure sends no second alert. Its cause describes the
    // pod's state.
    let begun = effects.iter().copied().find(|effect| refusal.is_none() && evaluation.has_begun(&effect.problem.id));
    if let Some(explaining) = cause.or(begun) {
        let mut chosen = vec![Candidate::Found(explaining)];
        for candidate in of_pods {
            let id = id_of(subject, candidate.kind());
            if evaluation.has_begun(&id) && evaluation.is_tolerated(&id) {
                chosen.push(candidate);
            } else {
                evaluation.hide(id);
            }
        }
        return chosen;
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
            let is_long_outage = found.is_outage && {
                let startup_ms = if wait.was_ready { 0 } else { granted_ms.max(0) };
                let shortened_ms = evaluation.time_scale.ms(kind.lasts_s()) - evaluation.time_scale.ms(OUTAGE_S);
                evaluation.is_due(kind, since_ms.saturating_add(startup_ms).saturating_sub(shortened_ms))
            };
            is_long_outage || evaluation.is_due(kind, since_ms.saturating_add(granted_ms))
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
    for finding in case
        .findings
        .iter()
        .filter(|finding| !matches!(finding.relation, Relation::Independent | Relation::OfNode | Relation::Transient))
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
