//! Describes a chosen state as a problem, with what one of its pods shows.

use std::collections::BTreeSet;

use minipod_proto::{Kind, Resource, claims, templates, v1::Time};

use super::{Case, PodSymptom, choice::Candidate};
use crate::{
    Problem, ProblemKind, ProblemObject, Severity,
    evaluation::Evaluation,
    findings::{Finding, PodCounts, Relation},
    pods::{self, Symptom},
    problem::{minictl, one_line},
    warnings::Warnings,
};

/// The start of a state, and its problem.
pub(super) fn describe(
    subject: &ProblemObject,
    case: &Case,
    candidate: &Candidate,
    warnings: &Warnings,
    evaluation: &Evaluation,
) -> (Option<Time>, Problem) {
    let (since, mut problem) = match candidate {
        Candidate::Found(finding) => {
            (finding.first_since.or(finding.since), of_finding(finding, case, warnings, evaluation))
        }
        Candidate::Pods(kind, symptoms) => {
            let since_ms = symptoms.iter().map(PodSymptom::since_ms).min();
            (since_ms.map(Time::from_unix_ms), of_pods(subject, *kind, symptoms, warnings, evaluation))
        }
    };

    if serves_nothing(subject, candidate, evaluation) {
        problem.severity = Severity::Critical;
    }
    (since, problem)
}

/// Gives a problem the reason, remedy, log and related objects of a pod's symptom. Returns the pod's cause, and the
/// container whose log may show more. `None` if the pod is gone.
fn add_pod(
    problem: &mut Problem,
    found: &PodSymptom,
    warnings: &Warnings,
    evaluation: &Evaluation,
) -> Option<(String, String)> {
    let view = evaluation.view;
    let stored = view.get(Kind::Pod, found.key)?;
    let pod = stored.as_pod()?;
    let warning = warnings.message(pod.namespace(), &found.pod.uid);
    let described = pods::describe(pod, found.symptom, warning, view, evaluation.time_scale);

    problem.reason = described.reason.to_owned();
    problem.remedy = described.remedy;
    if !described.container.is_empty() && pod.namespace() == problem.id.object.namespace {
        problem.pod = pod.name().to_owned();
        problem.container.clone_from(&described.container);
    }

    problem.relate([found.pod_object()]);
    for name in claims::all_of_pod(pod) {
        let claim = ProblemObject::named(Kind::PersistentVolumeClaim, pod.namespace(), &name);
        if !claim.get(view).is_some_and(|object| object.as_claim().is_some_and(|stored| stored.is_bound())) {
            problem.relate([claim]);
        }
    }

    Some((described.cause, described.container))
}

/// The problem of the pods that have these symptoms.
pub(super) fn of_pods(
    subject: &ProblemObject,
    kind: ProblemKind,
    symptoms: &[PodSymptom],
    warnings: &Warnings,
    evaluation: &Evaluation,
) -> Problem {
    let mut problem = Problem::new(kind, subject.clone(), "its pod has just gone", subject.command("why"));
    let shown = symptoms.iter().find_map(|found| Some((found, add_pod(&mut problem, found, warnings, evaluation)?)));
    if let Some((found, (cause, container))) = shown {
        let pod = found.pod_object();
        problem.cause = one_line(&cause);
        problem.command = match found.symptom {
            Symptom::Fails(streak) if streak.has_exited_by_itself => {
                minictl(&["logs", &pod.name, "-c", &container, "-p"], &pod.namespace)
            }
            // The pod may have been replaced by the time somebody reads the alert.
            _ if templates::KINDS.iter().any(|workload| workload.name() == subject.kind) => subject.command("why"),
            _ => pod.command("why"),
        };
    }

    // The symptoms of one pod are adjacent.
    let pods = Vec::from_iter(symptoms.chunk_by(|left, right| left.key == right.key).map(|of_pod| &of_pod[0]));
    problem.count = pods.len() as u32;
    problem.relate(pods.iter().map(|found| found.pod_object()));
    if subject.namespace.is_empty() {
        for found in pods {
            *problem.affected_pods.entry(found.pod.owner.namespace.clone()).or_default() += 1;
        }
    }

    problem
}

/// Adds what the newest failing pod shows, if the finding itself says only that pods have failed or are missing.
fn of_finding(finding: &Finding, case: &Case, warnings: &Warnings, evaluation: &Evaluation) -> Problem {
    let mut problem = finding.problem.clone();
    let kind = problem.id.kind;
    let is_of_job = matches!(kind, ProblemKind::JobFailed | ProblemKind::JobRetrying);
    if !is_of_job && finding.relation != Relation::Effect {
        return problem;
    }

    // A pod that is younger than the failure belongs to a later run. A Job's timestamps have a resolution of one
    // second.
    let is_of_run = |found: &PodSymptom| finding.since.is_some_and(|time| found.pod.created_ms / 1_000 <= time.seconds);
    let has_failed = |found: &PodSymptom| !matches!(found.symptom, Symptom::Waits(wait) if !wait.has_failed);
    let relevant = case.symptoms.iter().filter(|found| match kind {
        ProblemKind::JobFailed => is_of_run(found),
        ProblemKind::JobRetrying => has_failed(found),
        _ => true,
    });
    if let Some(found) = relevant.max_by_key(|found| (has_failed(found), found.pod.created_ms))
        && let Some((cause, container)) = add_pod(&mut problem, found, warnings, evaluation)
    {
        problem.cause = one_line(&format!("{}; {cause}", problem.cause));
        if is_of_job && found.wait().is_some_and(|wait| wait.has_failed) {
            let pod = found.pod_object();
            problem.command = match container.is_empty() {
                true => problem.id.object.command("why"),
                false => minictl(&["logs", &pod.name, "-c", &container], &pod.namespace),
            };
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
