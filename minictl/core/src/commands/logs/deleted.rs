//! `minictl logs --gone`: finds deleted pods (`RetainedPod` in the API) whose logs the nodes have retained, chooses
//! among them, and prints their logs.

use std::io::IsTerminal;

use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::{FindRetainedPodsRequest, RetainedPod, RetainedPodList, Time};
use minipod_proto::{Kind, retained_logs, templates};

use super::lines::LineBuffer;
use super::requests::{self, LogsArgs};
use super::{LogOutput, print_log};
use crate::connection::Connection;
use crate::console::{print_json, print_note, print_table_or, print_warning};
use crate::error::CliError;
use crate::view::{deleted_pods, json};
use crate::{sleep_workloads, targets};

/// Lists or prints the logs of deleted pods, according to `--gone`, `--list` and `--uid`.
pub async fn run(connection: &Connection, options: &LogsArgs, output: &mut LogOutput) -> Result<(), CliError> {
    let request = search(connection, options.pod.as_deref())?;
    let is_of_name = !request.pod.is_empty();
    let mut list = find(connection, request).await?;
    let since = options.since.and_then(|age| minipod_clock::now().checked_sub(age)).map(Time::from);
    let first_ms = since.or(options.since_time).filter(|_| !is_of_name).map_or(i64::MIN, |time| time.unix_ms());
    let uid = options.uid.as_deref().unwrap_or_default();
    let (chosen, others): (Vec<_>, Vec<_>) =
        list.pods.into_iter().partition(|pod| pod.uid.starts_with(uid) && pod.ended_ms() >= first_ms);
    list.pods = chosen;

    let whose = options.pod.as_ref().map_or(String::new(), |word| format!(" for {word}"));
    let scope = format!("{whose} in namespace {:?}", connection.namespace);
    let (nothing, hint) = deleted_pods::no_results(&list, &others, &scope, uid);
    let lists = options.lists_deleted_pods();
    if list.omitted > 0 && (lists || options.all_pods) {
        print_note!("{} older pods are left out; name a pod or a workload to find them", list.omitted);
    }

    if lists && options.output.is_some() {
        return print_json(&json::logs::deleted_pods(&list));
    }
    if lists {
        if list.pods.is_empty() {
            print_note!("{hint}");
        }
        return print_table_or(&deleted_pods::table(&list.pods, now()), &crate::view::text::line(&nothing));
    }

    // For a workload, the most recent failure is the most informative.
    let failed = list.pods.iter().find(|pod| pod.has_failed && !is_of_name);
    let Some(best) = failed.or(list.pods.first()) else {
        return Err(CliError::failed(nothing, hint));
    };

    if !options.all_pods {
        if list.pods.len() > 1 {
            let count = list.omitted.saturating_add(list.pods.len() as u64);
            print_note!("{count} deleted pods match; --list shows them, --uid chooses one, and --all-pods prints all");
        }
        return print_pod(connection, options, best, output).await;
    }

    for pod in list.pods.iter().rev() {
        print_pod(connection, options, pod, output).await?;
    }
    Ok(())
}

/// Handles an error of `logs` without `--gone`. If the named pod is missing, a person gets its retained log, and so
/// does a request for a previous run. The command in an alert thus works after its pod was replaced.
///
/// Otherwise it remains an error: a script that waits for a log line must not get one from an earlier pod of the same
/// name.
pub async fn fall_back(
    connection: &Connection,
    options: &LogsArgs,
    error: CliError,
    output: &mut LogOutput,
) -> Result<(), CliError> {
    let is_of_pod = options.pod.as_deref().is_some_and(|word| targets::pod_name(word).is_ok());
    let awaits_output = options.follow || options.pod_running_timeout.is_some();
    let accepts_old_log = options.previous || (std::io::stdout().is_terminal() && !awaits_output);
    if is_of_pod && accepts_old_log && is_missing(&error) && run(connection, options, output).await.is_ok() {
        return Ok(());
    }

    Err(with_hint(connection, options, error).await)
}

/// Adds a hint about deleted pods to an error of `logs` without `--gone`, if they may be what the user wants.
async fn with_hint(connection: &Connection, options: &LogsArgs, error: CliError) -> CliError {
    let word = options.pod.as_deref();
    let Some((word, request)) = word.zip(search(connection, word).ok()) else { return error };
    let is_of_workload = request.pod.is_empty();
    let advice =
        format!("look for the logs of a pod that is gone: minictl logs {word} --gone -n {}", connection.namespace);
    // A CronJob selects no pods, but the logs of its past runs are retained.
    if is_of_workload && let CliError::Usage { message, hint } = &error {
        return CliError::usage(message, format!("{hint}; or {advice}"));
    }

    let may_be_gone = is_missing(&error)
        || (is_of_workload && matches!(error, CliError::Failed { .. }))
        // A finalizer can keep a Pod object around after its node has removed the pod.
        || error.reason() == Some(ErrorReason::PodNotOnNode);
    if !may_be_gone {
        return error;
    }

    let error =
        if is_of_workload { error } else { sleep_workloads::explain_missing(connection, &request.pod, error).await };
    let hint = error.hint().map_or_else(|| advice.clone(), |hint| format!("{hint}; or {advice}"));
    CliError::failed(error.message_with_causes(), hint)
}

/// Whether a pod or a workload is missing, as opposed to a single log.
fn is_missing(error: &CliError) -> bool {
    matches!(error.reason(), Some(ErrorReason::ObjectNotFound { kind, .. }) if kind != Kind::Namespace)
}

fn now() -> Time {
    Time::from(minipod_clock::now())
}

/// The query for `NAME` or `KIND/NAME`, or without an argument for all deleted pods in the namespace.
fn search(connection: &Connection, word: Option<&str>) -> Result<FindRetainedPodsRequest, CliError> {
    let all = FindRetainedPodsRequest { namespace: connection.namespace.clone(), ..FindRetainedPodsRequest::default() };
    let Some(word) = word else { return Ok(all) };
    if let Some(pod) = targets::pod_name(word).ok().filter(|name| !name.is_empty()) {
        return Ok(FindRetainedPodsRequest { pod: pod.to_owned(), ..all });
    }

    match targets::parse(&[word.to_owned()])?.as_slice() {
        [target] if templates::KINDS.contains(&target.kind) && target.names.len() == 1 => Ok(FindRetainedPodsRequest {
            workload: retained_logs::workload(target.kind.name(), &target.names[0]),
            ..all
        }),
        _ => Err(CliError::usage(
            format!("the deleted pods of {word:?} cannot be found"),
            "want a pod or a workload, such as deploy/web or cronjob/backup; without one, --gone lists all",
        )),
    }
}

/// Queries the nodes, and warns about unreachable ones.
async fn find(connection: &Connection, request: FindRetainedPodsRequest) -> Result<RetainedPodList, CliError> {
    let list = connection.client.find_gone_pods(request).await?;
    if let Some(warning) = deleted_pods::unreachable_nodes(&list) {
        print_warning!("{warning}");
    }

    Ok(list)
}

async fn print_pod(
    connection: &Connection,
    options: &LogsArgs,
    pod: &RetainedPod,
    output: &mut LogOutput,
) -> Result<(), CliError> {
    print_note!("{}", deleted_pods::termination(pod, now()));
    let named = options.named.as_ref().unwrap_or(&options.container);
    let containers: Vec<&String> = match named {
        _ if options.all_containers => pod.containers.iter().map(|container| &container.name).collect(),
        named if named.is_empty() => vec![&pod.default_container],
        named => vec![named],
    };

    let is_one_of_many = options.all_containers || options.all_pods;
    for name in containers {
        let run = pod.container(name).and_then(|container| container.run(options.previous));
        if run.is_none() && is_one_of_many {
            let which = if options.previous { "previous run" } else { "log" };
            print_note!("container {name:?} of pod {} has no {which}", pod.name);
            continue;
        }

        if run.is_some_and(|run| run.is_cut) && options.tail.is_none_or(|lines| lines < 0) {
            print_note!("the node has kept only the end of the log of container {name:?}");
        }

        let request = requests::request(connection, options, &pod.name, name);
        let logs = connection.client.gone_pod_logs(pod, request.clone()).await;
        print_log(logs, &request, LineBuffer::new(options.prefix_of(&request)), options, output).await?;
    }

    if let Some(flags) = deleted_pods::flags_for_failure(pod, named, options.previous).filter(|_| !is_one_of_many) {
        print_note!("the log of the run that has failed: add {flags}");
    }
    Ok(())
}
