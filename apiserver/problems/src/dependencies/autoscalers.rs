//! The problem rule for HorizontalPodAutoscalers that cannot scale.

use minipod_api_types::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, SharedObject, TypedObject};
use minipod_decisions::owner::StoredDocument;
use minipod_proto::{Kind, sleep::Sleeping, v1::Time};

use crate::{Problem, ProblemKind, ProblemObject, conditions::condition, evaluation::Evaluation, findings::PodCounts};

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
/// The reasons for which scaling is off on purpose.
const IDLE_REASONS: [&str; 2] = ["ScalingDisabled", "TargetSleeping"];
/// An autoscaler has metrics within three of its periods after the first pod is ready. Tests cannot shorten the period,
/// so [`crate::TimeScale`] does not scale this time.
const FIRST_METRICS_MS: i64 = 50_000;

pub(super) fn find(evaluation: &mut Evaluation) {
    for autoscaler in evaluation.view.list_typed::<HorizontalPodAutoscaler>("") {
        let failure = [ABLE_TO_SCALE, SCALING_ACTIVE].into_iter().find_map(|name| {
            let conditions = &autoscaler.status.conditions;
            conditions.iter().find(|condition| condition.r#type == name && condition.status == "False")
        });
        if let Some(failure) = failure.filter(|failure| !IDLE_REASONS.contains(&failure.reason.as_str())) {
            report(&autoscaler, failure, evaluation);
        }
    }
}

fn report(
    autoscaler: &TypedObject<HorizontalPodAutoscaler>,
    failure: &HorizontalPodAutoscalerCondition,
    evaluation: &mut Evaluation,
) {
    let object = ProblemObject::of(Kind::HorizontalPodAutoscaler, autoscaler.meta());
    let reference = &autoscaler.spec.scale_target_ref;
    let target = ProblemObject { kind: reference.kind.clone(), name: reference.name.clone(), ..object.clone() };
    let workload = target.get(evaluation.view);

    let cause = format!("it cannot scale {target}: {}", failure.message);
    let command = object.command("why");
    let mut problem = Problem::new(ProblemKind::AutoscalerFailing, object, &cause, command);
    problem.reason.clone_from(&failure.reason);
    problem.relate([target]);
    if failure.r#type == ABLE_TO_SCALE {
        return evaluation.report(failure.last_transition_time, problem);
    }

    // Only ready pods have metrics.
    if workload.as_ref().and_then(PodCounts::of).is_some_and(PodCounts::is_down) {
        return evaluation.hide(problem.id);
    }

    // The condition is also false while the workload has no pods, so its time may be too early.
    let times = [failure.last_transition_time, workload.and_then(running_since)];
    let since = evaluation.estimated_start(times.into_iter().flatten().max_by_key(Time::unix_ms));
    let measured_ms = evaluation.since_ms(&problem.id, since).saturating_add(FIRST_METRICS_MS);
    if evaluation.is_due_or_requeue_ms(measured_ms) {
        evaluation.report(since, problem);
    } else {
        evaluation.wait(problem.id, since);
    }
}

/// When a workload last woke or became available, if its status tells.
fn running_since(workload: SharedObject) -> Option<Time> {
    let stored = StoredDocument::of(workload)?;
    let available = condition(&stored, "Available", "True").and_then(|available| available.last_transition_time);
    let woken = Sleeping::of(stored.status_json()).map(|sleeping| sleeping.since);
    available.into_iter().chain(woken).max_by_key(Time::unix_ms)
}
