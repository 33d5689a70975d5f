//! Chooses a case's *pending* problems: the failures that exist now, but have not lasted long enough to alert. Normal
//! progress, such as a pod that is starting, is not among them.

use std::collections::BTreeSet;

use super::{
    Case, PodSymptom,
    choice::{Candidate, OF_PODS},
};
use crate::{
    ProblemKind, ProblemObject,
    evaluation::Evaluation,
    findings::{Finding, PodCounts, Relation},
};

/// The failures that the case's `lasting` problems do not cover.
pub(super) fn choose<'a>(
    subject: &ProblemObject,
    case: &'a Case,
    lasting: &[Candidate],
    evaluation: &mut Evaluation,
) -> Vec<Candidate<'a>> {
    // Such a problem explains the pods, or describes them.
    if lasting.iter().any(|chosen| matches!(chosen, Candidate::Found(found) if found.relation != Relation::Refusal)) {
        return Vec::new();
    }

    let newest = |relation| case.findings.iter().rfind(|finding| finding.relation == relation);
    let mut pending = failing_pods(case, lasting, evaluation);
    pending.extend([Relation::Refusal, Relation::Transient].into_iter().filter_map(newest).map(Candidate::Found));

    if pending.is_empty() && lasting.is_empty() && !case.is_explained {
        let effect = newest(Relation::Effect).filter(|effect| is_fault(subject, case, effect, evaluation));
        pending.extend(effect.map(Candidate::Found));
    }

    pending
}

fn failing_pods<'a>(case: &'a Case, lasting: &[Candidate], evaluation: &mut Evaluation) -> Vec<Candidate<'a>> {
    let mut counted = BTreeSet::new();
    for chosen in lasting {
        if let Candidate::Pods(kind, _) = chosen {
            counted.extend(case.symptoms.iter().filter(|found| found.symptom.fits(*kind)).map(|found| found.key));
        }
    }

    let mut candidates = Vec::new();
    for kind in OF_PODS {
        let open = case.symptoms.iter().copied().filter(|found| !counted.contains(found.key));
        let failing: Vec<PodSymptom> =
            open.filter(|found| found.symptom.kind() == Some(kind) && is_failing(found, evaluation)).collect();
        counted.extend(failing.iter().map(|found| found.key));
        candidates.extend((!failing.is_empty()).then_some(Candidate::Pods(kind, failing)));
    }

    candidates
}

fn is_failing(found: &PodSymptom, evaluation: &mut Evaluation) -> bool {
    // The time in which the pod's node was not ready does not count.
    let excused_ms = found.wait().map_or(0, |wait| found.since_ms().saturating_sub(wait.since_ms));
    let from_ms = found.symptom.fault_from_ms().map(|from_ms| from_ms.saturating_add(excused_ms));
    found.has_start_error || from_ms.is_some_and(|from_ms| evaluation.is_due_or_requeue_ms(from_ms))
}

/// A workload whose pods are starting or stopping has no ready pod either. Those pods are judged by themselves.
fn is_fault(subject: &ProblemObject, case: &Case, effect: &Finding, evaluation: &mut Evaluation) -> bool {
    let id = &effect.problem.id;
    if id.kind == ProblemKind::NoReadyPod {
        let counts = subject.get(evaluation.view).and_then(|stored| PodCounts::of(&stored));
        let has_waiting_pod = case.symptoms.iter().filter_map(PodSymptom::wait).any(|wait| !wait.has_failed);
        if has_waiting_pod || counts.is_some_and(|counts| counts.present > 0) {
            return false;
        }
    }

    evaluation.has_passed(evaluation.since_ms(id, effect.since), id.kind.normal_s())
}
