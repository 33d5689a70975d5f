//! Writes the pod counts, per-pod problems and message in the status of a Sidecar, the object that injects a sidecar
//! container into the pods that it selects (`members`).

use minipod_proto::{
    Resource,
    injected_sidecars::POD_INITIALIZING,
    sidecars::{Phase, PodProblem, Sidecar, Status},
    v1::{Condition, Time},
};

use super::{
    batch::PodBatch,
    history,
    selected_pod::{SelectedPod, UpdateState},
    steps,
    templates::TemplateChecks,
    versions::InjectionBlocker,
};

const MAX_PROBLEMS: usize = 20;
const MAX_MESSAGE_CHARS: usize = 1000;
const LEFT_OUT: &str = "the pod is older than the Sidecar; replace the pod, or set attach: Running";

/// Completes a status whose phase and step are already set.
pub(super) fn fill(
    status: &mut Status,
    sidecar: &Sidecar,
    members: &[SelectedPod],
    choice: &PodBatch,
    template_checks: &TemplateChecks,
    now: Time,
) {
    let count = |counts: &dyn Fn(&SelectedPod) -> bool| members.iter().filter(|member| counts(member)).count();
    let is_temporary = |member: &SelectedPod| Some(blocker(member, choice)?.reason.is_temporary());
    let waits = |member: &SelectedPod| is_temporary(member) == Some(true);

    // After a first revision is rolled back, no pod should have the sidecar (`helper` in messages).
    let has_sidecar = history::wanted(sidecar).is_some();
    let newest = (&sidecar.metadata.uid, status.revision);
    status.observed_generation = sidecar.metadata.generation;
    status.selected_pods = members.len();
    status.pods = count(&|it| it.current.is_some() || waits(it) || matches!(it.state, UpdateState::Outdated));
    status.updated_pods = count(&|it| it.current.is_some_and(|it| (&it.source_uid, it.revision) == newest));
    status.ready_pods = count(&|member| member.has_ready_sidecar());
    status.waiting_pods = count(&waits);
    status.skipped_pods = count(&|member| is_temporary(member) == Some(false));
    status.left_out_pods = count(&|member| has_sidecar && matches!(member.state, UpdateState::LeftOut));
    status.problems = problems(members, choice, has_sidecar);
    status.message = message(status, sidecar);
    status.message.extend(
        template_checks.note.iter().filter(|_| template_checks.failure.is_none()).map(|note| format!("; {note}")),
    );
    status.conditions = conditions(status, now);
}

fn blocker<'a>(member: &'a SelectedPod, choice: &'a PodBatch) -> Option<&'a InjectionBlocker> {
    choice.budgeted.get(member.pod.uid()).or(member.blocker())
}

/// The pods' problems, taken round-robin by reason so that a frequent reason hides no other.
fn problems(members: &[SelectedPod], choice: &PodBatch, has_sidecar: bool) -> Vec<PodProblem> {
    let mut counts = std::collections::BTreeMap::<String, usize>::new();
    let mut ranked = Vec::new();
    for member in members {
        let unready = member.report().filter(|report| !report.ready && report.reason != POD_INITIALIZING);
        let watch = member.report().filter(|_| member.evidence.is_some()).and_then(|report| report.watch.as_ref());
        let (reason, message) = match (blocker(member, choice), unready, watch) {
            (Some(blocker), ..) => (format!("{:?}", blocker.reason), blocker.message.as_str()),
            (_, Some(report), _) => (report.reason.clone(), report.message.as_str()),
            (.., Some(watch)) if !watch.failing.is_empty() => ("ProbeFailing".to_owned(), watch.failing.as_str()),
            _ if has_sidecar && matches!(member.state, UpdateState::LeftOut) => ("LeftOut".to_owned(), LEFT_OUT),
            _ => continue,
        };

        let count = counts.entry(reason.clone()).or_default();
        *count += 1;
        if *count <= MAX_PROBLEMS {
            let message = message.chars().take(MAX_MESSAGE_CHARS).collect();
            ranked.push((*count, PodProblem { pod: member.pod.key(), reason, message }));
        }
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, problem)| problem).take(MAX_PROBLEMS).collect()
}

fn message(status: &Status, sidecar: &Sidecar) -> String {
    let Status { revision, stable_revision, updated_pods, pods, .. } = status;
    let progress = format!("{updated_pods} of {pods} pods have revision {revision}");
    let steps = steps::of(&sidecar.spec.rollout).len();
    let step = format!("step {} of {steps}", status.step.min(steps));
    let failed = |result: &str| {
        format!("revision {revision} has failed, and {result}: {}", history::failure(status).unwrap_or_default())
    };
    let mut message = match status.phase {
        Phase::Progressing if revision != stable_revision => format!("{step}: {progress}"),
        Phase::Paused => format!("paused at {step}: {progress}"),
        Phase::Complete if revision != stable_revision && *updated_pods > 0 => {
            format!("{progress}, but none has proved it yet")
        }
        Phase::Complete if revision != stable_revision => {
            format!("no pod has tried revision {revision} yet; new pods get it")
        }
        Phase::Progressing | Phase::Complete if status.selected_pods == 0 => "no pod matches the selector".to_owned(),
        Phase::Progressing | Phase::Complete => progress,
        Phase::RollingBack | Phase::RolledBack if *stable_revision == 0 => failed("its injected sidecars are removed"),
        Phase::RollingBack => failed(&format!("the pods roll back to revision {stable_revision}")),
        Phase::RolledBack => failed(&format!("the pods are back at revision {stable_revision}")),
        Phase::Failed => failed("autoRollback is off"),
    };

    let left_out = (status.left_out_pods, "are older and left out");
    for (count, what) in [(status.waiting_pods, "wait"), (status.skipped_pods, "are skipped"), left_out] {
        if count > 0 {
            message += &format!("; {count} of {} selected pods {what}", status.selected_pods);
        }
    }

    message
}

fn conditions(status: &Status, now: Time) -> Vec<Condition> {
    let (is_true, reason) = match status.phase {
        Phase::Complete if status.pods == 0 && status.skipped_pods > 0 => (false, "AllPodsSkipped".to_owned()),
        Phase::Complete if status.ready_pods < status.pods => (false, "HelpersNotReady".to_owned()),
        Phase::Complete if status.left_out_pods > 0 => (false, "PodsLeftOut".to_owned()),
        phase => (phase == Phase::Complete, format!("{phase:?}")),
    };
    let mut conditions = vec![condition(status, "Ready", is_true, reason, now)];

    // This condition signals failure to tools that use kstatus, such as Helm 4 and Flux.
    if history::failure(status).is_some() {
        conditions.push(condition(status, "Stalled", true, "ReleaseFailed".to_owned(), now));

        let summary = status.conditions.iter().find(|old| old.r#type == history::REVISION_FAILED);
        conditions.extend(summary.map(|old| failure_condition(status, old.message.clone(), now)));
    }
    conditions
}

/// The condition that stores the summary of a failure.
pub(super) fn failure_condition(status: &Status, summary: String, now: Time) -> Condition {
    Condition { message: summary, ..condition(status, history::REVISION_FAILED, true, "ReleaseFailed".to_owned(), now) }
}

fn condition(status: &Status, name: &str, is_true: bool, reason: String, now: Time) -> Condition {
    let value = if is_true { "True" } else { "False" };
    let unchanged = status.conditions.iter().find(|old| old.r#type == name && old.status == value);
    Condition {
        r#type: name.to_owned(),
        status: value.to_owned(),
        observed_generation: status.observed_generation,
        last_transition_time: unchanged.and_then(|old| old.last_transition_time).or(Some(now)),
        reason,
        message: status.message.clone(),
    }
}
