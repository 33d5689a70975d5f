//! Decides whether a Job has succeeded or failed, and what its `podFailurePolicy` says about a failed pod.

use minipod_api_types::{
    ExitCodesOperator, PodFailureAction, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule, SuccessPolicyRule, template,
};
use minipod_proto::{
    Kind, Resource,
    v1::{Pod, Time},
};

use super::{FAILURE, SUCCESS, StoredJob, count::JobPodCounts, indexes};
use crate::{ControllerPlan, PlanContext, owner::count};

/// The statuses of a pod's containers, excluding injected sidecars (`helpers` in the API). Another team's sidecar must
/// not fail a Job.
fn own_containers(pod: &Pod) -> impl Iterator<Item = &minipod_proto::v1::ContainerStatus> {
    let all = pod.status().container_statuses.iter().chain(&pod.status().init_container_statuses);
    all.filter(|container| pod.spec().helpers.iter().all(|helper| helper.name() != container.name))
}

/// The action of the first rule in a `podFailurePolicy` that matches the pod, with a message for the user. If no rule
/// matches, the action is `Count`.
pub(super) fn action(policy: &PodFailurePolicy, pod: &Pod) -> (PodFailureAction, String) {
    let Some(number) = policy.rules.iter().position(|rule| matches(rule, pod)) else {
        return (PodFailureAction::Count, String::new());
    };
    let action = policy.rules[number].action.clone();
    (action, format!("pod {} has failed, and matches podFailurePolicy.rules[{number}]", pod.name()))
}

fn matches(rule: &PodFailurePolicyRule, pod: &Pod) -> bool {
    rule.on_exit_codes.as_ref().is_some_and(|codes| has_code(codes, pod))
        || rule.on_pod_conditions.iter().any(|wanted| has_condition(wanted, pod))
}

fn has_code(rule: &PodFailurePolicyOnExitCodesRequirement, pod: &Pod) -> bool {
    own_containers(pod).any(|container| {
        let ended = container.state.as_ref().and_then(|state| state.terminated.as_ref());
        let Some(code) = ended.map(|ended| ended.exit_code).filter(|code| *code != 0) else { return false };
        rule.container_name.as_ref().is_none_or(|name| *name == container.name)
            && rule.values.contains(&code.into()) == (rule.operator == ExitCodesOperator::In)
    })
}

fn has_condition(wanted: &PodFailurePolicyOnPodConditionsPattern, pod: &Pod) -> bool {
    let status = if wanted.status.is_empty() { "True" } else { &wanted.status };
    pod.condition(&wanted.r#type).is_some_and(|condition| condition.status == status)
}

/// The type, reason and message of the condition that announces the Job's result. `None` if the Job continues.
/// `running` is the Job's start time, or `None` while the Job is suspended.
pub(super) fn decide(
    job: &StoredJob,
    tally: &JobPodCounts,
    running: Option<Time>,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Option<(&'static str, &'static str, String)> {
    let spec = job.spec();
    let limit = spec.backoff_limit();
    let failed = tally.failed.total();
    let succeeded = tally.successes();
    let deadline = running.zip(spec.active_deadline_seconds).map(|(start, seconds)| start.plus_seconds(seconds));
    let is_overdue = deadline.is_some_and(|due| context.is_due_or_requeue(due, plan));
    let completions = spec.completions;
    let failed_indexes = count(&tally.failed_indexes);
    let fails = |reason, message| Some((FAILURE.interim, reason, message));

    if let Some(message) = &tally.fatal {
        fails("PodFailurePolicy", message.clone())
    } else if failed > limit {
        let pods_have = if failed == 1 { "pod has" } else { "pods have" };
        fails("BackoffLimitExceeded", format!("{failed} {pods_have} failed, and backoffLimit is {limit}"))
    } else if let Some(restarts) = restarts(job, tally, context).filter(|restarts| *restarts >= limit.max(1)) {
        fails(
            "BackoffLimitExceeded",
            format!("containers have restarted {restarts} times, and backoffLimit is {limit}"),
        )
    } else if let Some(seconds) = spec.active_deadline_seconds.filter(|_| is_overdue) {
        fails("DeadlineExceeded", format!("the job has run for its {seconds} activeDeadlineSeconds"))
    } else if spec.max_failed_indexes.is_some_and(|most| failed_indexes > most) {
        fails("MaxFailedIndexesExceeded", format!("{failed_indexes} indexes have failed, more than maxFailedIndexes"))
    } else if failed_indexes > 0 && completions.is_some_and(|all| failed_indexes + succeeded >= all) {
        fails("FailedIndexes", format!("{failed_indexes} indexes have failed"))
    } else if let Some(number) = spec.success_policy().rules.iter().position(|rule| is_met(rule, tally)) {
        Some((SUCCESS.interim, "SuccessPolicy", format!("the job meets successPolicy.rules[{number}]")))
    } else if tally.active.is_empty() && succeeded >= completions.unwrap_or(1) {
        Some((SUCCESS.interim, "CompletionsReached", format!("{succeeded} pods have succeeded")))
    } else {
        None
    }
}

/// The total number of restarts of the active pods' containers; `None` unless the `restartPolicy` is `OnFailure`.
fn restarts(job: &StoredJob, tally: &JobPodCounts, context: &PlanContext) -> Option<i64> {
    let of_pod = |pod: &Pod| own_containers(pod).map(|container| i64::from(container.restart_count)).sum::<i64>();
    let complete = tally.active.iter().filter_map(|(pod, _)| context.view.get(Kind::Pod, &pod.key()));
    let restarts = template::restarts_on_failure(job.template());
    restarts.then(|| complete.filter_map(|pod| pod.as_pod().map(of_pod)).sum())
}

fn is_met(rule: &SuccessPolicyRule, tally: &JobPodCounts) -> bool {
    let listed = rule.succeeded_indexes.as_deref().map(|text| indexes::parse(text, i64::MAX));
    let succeeded =
        listed.as_ref().map_or(tally.successes(), |listed| count(listed.intersection(&tally.completed_indexes)));
    succeeded > 0 && rule.succeeded_count.or(listed.map(count)).is_some_and(|wanted| succeeded >= wanted)
}
