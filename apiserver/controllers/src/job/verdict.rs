//! Decides whether a Job has succeeded or failed, and what its `podFailurePolicy` says about a failed pod.

use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind, Resource,
    v1::{Pod, Time},
};
use serde_json::Value as Json;

use super::{FAILURE, SUCCESS, count::Tally, indexes};
use crate::{
    Context, Plan,
    owner::{Owner, count, int},
};

/// The consequence of a failed pod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Count,
    Ignore,
    FailIndex,
    FailJob,
}

/// The action of the first rule in a `podFailurePolicy` that matches the pod, with a message for the user. If no rule
/// matches, the action is `Count`.
pub(super) fn action(policy: &Json, pod: &Pod) -> (Action, String) {
    let status = pod.status();
    let has_code = |rule: &Json| {
        status.container_statuses.iter().chain(&status.init_container_statuses).any(|container| {
            let ended = container.state.as_ref().and_then(|state| state.terminated.as_ref());
            let Some(code) = ended.map(|ended| ended.exit_code).filter(|code| *code != 0) else { return false };
            (rule["containerName"].is_null() || rule["containerName"] == container.name)
                && elements(&rule["values"]).contains(&code.into()) == (rule["operator"] == "In")
        })
    };
    let has_condition = |wanted: &Json| {
        let status = wanted["status"].as_str().unwrap_or("True");
        pod.condition(text(&wanted["type"])).is_some_and(|condition| condition.status == status)
    };
    let matches = |rule: &Json| {
        rule.get("onExitCodes").is_some_and(has_code) || elements(&rule["onPodConditions"]).iter().any(has_condition)
    };
    let rules = elements(&policy["rules"]);
    let Some(number) = rules.iter().position(matches) else { return (Action::Count, String::new()) };
    let action = match text(&rules[number]["action"]) {
        "Ignore" => Action::Ignore,
        "FailIndex" => Action::FailIndex,
        "FailJob" => Action::FailJob,
        _ => Action::Count,
    };
    (action, format!("pod {} has failed, and matches podFailurePolicy.rules[{number}]", pod.name()))
}

/// The type, reason and message of the condition that announces the Job's result. `None` if the Job continues.
/// `running` is the Job's start time, or `None` while the Job is suspended.
pub(super) fn decide(
    job: &Owner,
    tally: &Tally,
    running: Option<Time>,
    context: &Context,
    plan: &mut Plan,
) -> Option<(&'static str, &'static str, String)> {
    let spec = job.spec();
    let (limit, failed, succeeded) = (int(&spec["backoffLimit"]), tally.failed.total(), tally.successes());
    let deadline =
        running.zip(spec["activeDeadlineSeconds"].as_i64()).map(|(start, seconds)| start.plus_seconds(seconds));
    deadline.into_iter().filter(|due| !context.is_past(*due)).for_each(|due| plan.wake_at(due));
    let (completions, failed_indexes) = (spec["completions"].as_i64(), count(&tally.failed_indexes));
    let fails = |reason, message| Some((FAILURE.0, reason, message));
    if let Some(message) = &tally.fatal {
        fails("PodFailurePolicy", message.clone())
    } else if failed > limit {
        fails("BackoffLimitExceeded", format!("{failed} pods have failed, and backoffLimit is {limit}"))
    } else if let Some(restarts) = restarts(job, tally, context).filter(|restarts| *restarts >= limit.max(1)) {
        fails(
            "BackoffLimitExceeded",
            format!("containers have restarted {restarts} times, and backoffLimit is {limit}"),
        )
    } else if deadline.is_some_and(|due| context.is_past(due)) {
        fails(
            "DeadlineExceeded",
            format!("the job has run for its {} activeDeadlineSeconds", spec["activeDeadlineSeconds"]),
        )
    } else if spec["maxFailedIndexes"].as_i64().is_some_and(|most| failed_indexes > most) {
        fails("MaxFailedIndexesExceeded", format!("{failed_indexes} indexes have failed, more than maxFailedIndexes"))
    } else if failed_indexes > 0 && completions.is_some_and(|all| failed_indexes + succeeded >= all) {
        fails("FailedIndexes", format!("{failed_indexes} indexes have failed"))
    } else if let Some(number) = elements(&spec["successPolicy"]["rules"]).iter().position(|rule| is_met(rule, tally)) {
        Some((SUCCESS.0, "SuccessPolicy", format!("the job meets successPolicy.rules[{number}]")))
    } else if tally.active.is_empty() && succeeded >= completions.unwrap_or(1) {
        Some((SUCCESS.0, "CompletionsReached", format!("{succeeded} pods have succeeded")))
    } else {
        None
    }
}

/// The total number of restarts of the active pods' containers; `None` unless the `restartPolicy` is `OnFailure`.
fn restarts(job: &Owner, tally: &Tally, context: &Context) -> Option<i64> {
    let of_pod = |pod: &Pod| {
        let all = pod.status().container_statuses.iter().chain(&pod.status().init_container_statuses);
        all.map(|container| i64::from(container.restart_count)).sum::<i64>()
    };
    let complete = tally.active.iter().filter_map(|(pod, _)| context.view.get(Kind::Pod, &pod.key()));
    let restarts = job.spec()["template"]["spec"]["restartPolicy"] == "OnFailure";
    restarts.then(|| complete.filter_map(|pod| pod.as_pod().map(of_pod)).sum())
}

fn is_met(rule: &Json, tally: &Tally) -> bool {
    let listed = rule["succeededIndexes"].as_str().map(|text| indexes::parse(text, i64::MAX));
    let succeeded =
        listed.as_ref().map_or(tally.successes(), |listed| count(listed.intersection(&tally.completed_indexes)));
    succeeded > 0 && rule["succeededCount"].as_i64().or(listed.map(count)).is_some_and(|wanted| succeeded >= wanted)
}
