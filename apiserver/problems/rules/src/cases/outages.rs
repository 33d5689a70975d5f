//! Recognizes a workload that has served and has lost its last ready pod, and one whose pods fail one after another.

use std::collections::BTreeSet;

use minipod_proto::v1::Time;

use super::{Case, PodSymptom, description};
use crate::{
    Problem, ProblemKind, ProblemObject, availability::Availability, evaluation::Evaluation, findings::PodCounts,
    problem::one_line, warnings::Warnings,
};

/// A failed pod counts for this long.
const FAILURE_WINDOW_S: i64 = 1_800;
/// This many consecutive failed pods are a lasting problem. One fewer is a pending one.
const CONSECUTIVE_FAILURES: usize = 3;

impl Case<'_> {
    /// Marks the pods that keep a workload down although it has served. A first start, a rollout, waking and a node's
    /// boot are no outages.
    pub(super) fn mark_outage(&mut self, subject: &ProblemObject, availability: &Availability) {
        // A worker that has exited on purpose is not down.
        if self.symptoms.iter().filter_map(PodSymptom::wait).any(|wait| wait.is_planned) {
            self.findings.retain(|finding| finding.problem.id.kind != ProblemKind::NoReadyPod);
        }
        if self.is_explained || !self.findings.iter().any(|finding| finding.problem.id.kind == ProblemKind::NoReadyPod)
        {
            return;
        }

        // A crash loop has its own threshold, and must not raise two alerts.
        let streaks = self.symptoms.iter().filter(|found| found.wait().is_none());
        let crashing =
            BTreeSet::from_iter(streaks.filter(|found| found.symptom.fault_from_ms().is_some()).map(|found| found.key));

        let has_served = availability.has_served(subject);
        for found in self.symptoms.iter_mut().filter(|found| !crashing.contains(found.key)) {
            let Some(wait) = found.wait().filter(|wait| wait.since_ms >= found.earliest_ms) else { continue };
            found.is_outage = match wait.kind {
                Some(ProblemKind::PodNotReady) => wait.was_ready || has_served,
                Some(ProblemKind::PodNotStarting | ProblemKind::PodUnschedulable | ProblemKind::PodImageMissing) => {
                    has_served
                }
                _ => false,
            };
        }
    }

    /// Describes the workload's outage, if its pods keep running but have stopped being ready.
    pub(super) fn readiness_outage(
        &self,
        subject: &ProblemObject,
        warnings: &Warnings,
        evaluation: &Evaluation,
    ) -> Option<Problem> {
        let symptoms = self.symptoms.iter().copied().filter(|found| found.is_outage);
        let unready = Vec::from_iter(symptoms.filter(|found| found.wait().is_some_and(|wait| wait.was_ready)));
        (!unready.is_empty())
            .then(|| description::of_pods(subject, ProblemKind::PodNotReady, &unready, warnings, evaluation))
    }

    /// Reports a workload whose replacement pods fail too, for example because each fills its disk and is evicted.
    pub(super) fn report_failed_replacements(
        &self,
        subject: &ProblemObject,
        warnings: &Warnings,
        evaluation: &mut Evaluation,
    ) {
        let symptoms = self.symptoms.iter().copied();
        let mut failed = Vec::from_iter(symptoms.filter(|found| found.wait().is_some_and(|wait| wait.has_failed)));
        if failed.is_empty() {
            return;
        }

        // A Job reports its own failures, and the pods of a replaced ReplicaSet no longer matter.
        failed.retain(|found| {
            let failed_ms = found.wait().map_or(0, |wait| wait.since_ms);
            let counts = found.pod.owner.get(evaluation.view).and_then(|owner| PodCounts::of(&owner));
            counts.is_some_and(|counts| counts.wanted > 0) && !evaluation.has_passed(failed_ms, FAILURE_WINDOW_S)
        });

        // Pods that existed at the same time count once, because one event may have ended all of them.
        failed.sort_by_key(|found| found.pod.created_ms);
        failed.dedup_by(|later, earlier| {
            let created_s = later.pod.created_ms / 1_000;
            created_s < earlier.since_ms() / 1_000 || created_s <= earlier.pod.created_ms / 1_000 + 1
        });
        if failed.len() < CONSECUTIVE_FAILURES - 1 {
            return;
        }

        let since = failed.first().map(|first| Time::from_unix_ms(first.since_ms()));
        failed.reverse();
        let mut problem = description::of_pods(subject, ProblemKind::PodFailed, &failed, warnings, evaluation);
        problem.cause = one_line(&format!("{} pods have failed one after another; {}", failed.len(), problem.cause));
        if evaluation.has_begun(&problem.id) {
            evaluation.list(since, problem);
        } else if evaluation.has_lasting_problem(subject) {
            evaluation.hide(problem.id);
        } else if failed.len() >= CONSECUTIVE_FAILURES {
            evaluation.list(since, problem);
        } else {
            evaluation.report_pending(since, problem);
        }
    }
}
