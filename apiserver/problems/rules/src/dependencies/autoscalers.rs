//! The problem rules for HorizontalPodAutoscalers that cannot scale.

use minipod_api_types::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, SharedObject, TypedObject};
use minipod_decisions::owner::StoredDocument;
use minipod_proto::{Kind, sleep::Sleeping, v1::Time};

use crate::{Problem, ProblemKind, ProblemObject, conditions::condition, evaluation::Evaluation, findings::PodCounts};

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";
const TOO_MANY_REPLICAS: &str = "TooManyReplicas";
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
        match failure {
            Some(failure) if IDLE_REASONS.contains(&failure.reason.as_str()) => {}
            Some(failure) => report(&autoscaler, failure, evaluation),
            None => report_maximum(&autoscaler, evaluation),
        }
    }
}

/// Reports a working autoscaler that `maxReplicas` holds back, unless its bounds fix the number of replicas.
fn report_maximum(autoscaler: &TypedObject<HorizontalPodAutoscaler>, evaluation: &mut Evaluation) {
    let named = |name: &str| autoscaler.status.conditions.iter().find(|condition| condition.r#type == name);
    let Some(limited) = named(SCALING_LIMITED) else { return };
    let maximum = autoscaler.spec.max_replicas;
    let is_fixed = autoscaler.spec.min_replicas.unwrap_or(1) >= maximum;
    if is_fixed || limited.status != "True" || limited.reason != TOO_MANY_REPLICAS {
        return;
    }

    let object = ProblemObject::of(Kind::HorizontalPodAutoscaler, autoscaler.meta());
    let reference = &autoscaler.spec.scale_target_ref;
    let target = ProblemObject { kind: reference.kind.clone(), name: reference.name.clone(), ..object.clone() };

    let cause = format!("the load of {target} needs more replicas than the maximum of {maximum}");
    let command = object.command("why");
    let mut problem = Problem::new(ProblemKind::AutoscalerAtMaximum, object, &cause, command);
    problem.remedy = "raise maxReplicas, or check the pods' resource requests and the autoscaler's target".into();
    problem.relate([target]);

    // The condition is also true at the minimum, and stays true while scaling is off, so its time may be too early.
    let active_since = named(SCALING_ACTIVE).and_then(|active| active.last_transition_time);
    let times = [limited.last_transition_time, autoscaler.status.last_scale_time, active_since];
    evaluation.report(times.into_iter().flatten().max_by_key(Time::unix_ms), problem);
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
